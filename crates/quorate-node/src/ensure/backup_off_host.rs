//! Ensures that an operator's machine has a sealed copy of this host's backup: this host has sent it completely, and the operator's machine has
//! received the same bytes.

use super::{Act, Work};
use crate::{
    backup::off_host,
    error::ActionError,
    facts::{self, RECEIPT, kept},
    system::durable,
};
use quorate_plan::{Permit, state};

impl Act for state::BackupOffHost {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        if facts::off_host(work.paths)?.is_some() {
            return Ok(());
        }
        let unconfirmed = |seen: &str| {
            ActionError::because(
                "cannot confirm that the operator's machine has this host's backup",
                seen,
                "run `quorate convert` again: it copies the backup there",
            )
        };
        let Some(receipt) = &work.receipt else {
            return Err(unconfirmed("the request has no receipt for it"));
        };
        let offer = off_host::offer(work.paths)?;
        let same = offer
            .is_some_and(|offer| offer.bytes == receipt.bytes && offer.sha256 == receipt.sha256);
        if !same {
            return Err(unconfirmed("the receipt is for another backup"));
        }
        Ok(durable::write_json(&kept(work.paths, RECEIPT), receipt)?)
    }
}

#[cfg(test)]
mod tests {
    use quorate_plan::observation::Receipt;

    use super::*;
    use crate::testing;

    #[tokio::test]
    async fn only_what_arrived_whole_counts() {
        let machine = testing::machine();
        let receipt = Receipt {
            bytes: 5,
            sha256: "aa".into(),
            recipients: ["age1x".to_owned()].into(),
            machine: "desk".into(),
            file: "/b/cp-1.age".into(),
        };
        let tried = async |receipt: Option<Receipt>| {
            testing::with_work_async(&machine, "cp-1", async |work| {
                let work = Work {
                    receipt: receipt.clone(),
                    sealed: Vec::new(),
                    ..*work
                };
                let node = testing::peer("cp-1");
                state::BackupOffHost { node }.act(&work, None).await
            })
            .await
        };
        tried(None).await.unwrap_err();
        tried(Some(receipt.clone())).await.unwrap_err();
        machine.write(
            "/var/lib/quorate/conversion/offer.json",
            r#"{"bytes":5,"sha256":"bb"}"#,
        );
        tried(Some(receipt.clone())).await.unwrap_err();
        assert_eq!(facts::off_host(&machine.paths).unwrap(), None);
        machine.write(
            "/var/lib/quorate/conversion/offer.json",
            r#"{"bytes":5,"sha256":"aa"}"#,
        );
        tried(Some(receipt.clone())).await.unwrap();
        assert_eq!(facts::off_host(&machine.paths).unwrap(), Some(receipt));
        tried(None).await.unwrap();
    }
}
