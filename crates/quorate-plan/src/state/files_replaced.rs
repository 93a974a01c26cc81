//! Edited files of Quorate's units and of package repositories are Quorate's again.

use serde::{Deserialize, Serialize};

use super::{Checked, Differences, EndState, Interruption, Needed, Profile, Role, Rollback};
use crate::{
    NodeName, Observation,
    derived::edited::{self, Edited},
};

/// These files are archived, and have Quorate's texts. The operator has agreed to that.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FilesReplaced {
    /// The files, as in [`crate::observation::Maintenance::edited`].
    pub files: Edited,
}

impl EndState for FilesReplaced {
    fn sentence(&self) -> String {
        format!("archived and replaced: {}", edited::describe(&self.files))
    }

    fn details(&self) -> Vec<String> {
        Vec::new()
    }

    fn profile(&self) -> Profile<'_> {
        Profile {
            limit_s: 180,
            change: Needed::None,
            host: None,
            interruption: Interruption::None,
            rollback: Rollback::Stays,
            role: Role::Prepare,
        }
    }

    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked {
        let edited = &seen.host(on)?.maintenance.get()?.edited;
        for file in self.files.keys().filter(|file| edited.contains_key(*file)) {
            found.note(file, "as written", "edited");
        }
        Ok(())
    }
}
