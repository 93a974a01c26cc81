//! Ensures that the backup of a conversion is archived. The next conversion starts with a new backup.

use super::{Act, Work};
use crate::{error::ActionError, facts::CONVERSION_BACKUP, system::archive_dir::ArchiveDir};
use quorate_plan::{Permit, state};

impl Act for state::BackupArchived {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        ArchiveDir::new(work.paths).take(&format!("/var/lib/quorate/{CONVERSION_BACKUP}"))?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{facts, testing};

    #[tokio::test]
    async fn it_is_moved_and_not_deleted() {
        let machine = testing::machine();
        let note = r#"{"snapshot":null,"kubeconfigs":{},"serving":null,"objects":null}"#;
        machine.write("/var/lib/quorate/conversion/backup.json", note);
        for _ in 0..2 {
            testing::with_work_async(&machine, "w-1", async |work| {
                state::BackupArchived {}.act(work, None).await.unwrap();
            })
            .await;
            assert_eq!(facts::backup(&machine.paths).unwrap(), None);
        }
        let archive_dir = std::fs::read_dir(machine.paths.state("aside")).unwrap();
        assert_eq!(archive_dir.count(), 1);
    }
}
