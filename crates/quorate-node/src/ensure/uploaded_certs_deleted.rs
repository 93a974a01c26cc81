//! Ensures that the Secret with the cluster's CAs is deleted, encrypted or not. Quorate's joins do not need it. If another tool uploaded it for a
//! join, it would expire within two hours anyway.

use super::{ANSWER_WITHIN, Act, Work, own_api};
use crate::{error::ActionError, facts, kubernetes::clients};
use quorate_plan::{Permit, state};

impl Act for state::UploadedCertsDeleted {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let client = own_api(work)?;
        clients::present(client.delete(facts::UPLOADED_CERTS, ANSWER_WITHIN).await)
            .map_err(ActionError::kube("deleting the uploaded certificates"))?;
        Ok(())
    }
}
