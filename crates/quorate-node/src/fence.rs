//! The fencing state of a host: the highest token that it has granted and the current operation. It survives crashes and reboots. Start at
//! [`Fences::claim`].
//!
//! The file is replaced as a whole and synced before the host responds. While a session serves the current operator, it holds a shared lock on a file
//! whose name contains the token. So other sessions can distinguish a connected operator from one that is gone.

use std::{
    fs::{self, File},
    io,
    path::PathBuf,
};

use quorate_base::lock::FileLock;
use quorate_plan::{
    Claim, Fence, NodeName, Refusal,
    observation::{Fencing, HostMark},
};
use serde::{Deserialize, Serialize};

use crate::system::{
    durable::{self, FileError},
    paths::Paths,
};

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct FenceFile {
    highest: Fence,
    claim: Option<Claim>,
}

/// Why a claim or a release failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FenceError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("{0}")]
    Refused(Box<Refusal>),
}

impl From<Refusal> for FenceError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(Box::new(refusal))
    }
}

/// Exists as long as a session serves the current operator.
#[derive(Debug)]
pub(crate) struct SessionLock {
    fence: Fence,
    _lock: FileLock,
}

/// The fencing state of one host.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fences<'a> {
    paths: &'a Paths,
}

impl<'a> Fences<'a> {
    pub(crate) fn new(paths: &'a Paths) -> Self {
        Self { paths }
    }

    fn file(&self) -> PathBuf {
        self.paths.state("fence.json")
    }

    fn kept(&self) -> Result<FenceFile, FileError> {
        Ok(durable::read_json(&self.file())?.unwrap_or_default())
    }

    /// The current state. An unreadable file is an error: it never counts as "no operation".
    pub(crate) fn look(&self) -> Result<Fencing, FileError> {
        let kept = self.kept()?;
        let connected = match &kept.claim {
            Some(claim) => self.connected(claim.fence)?,
            None => false,
        };
        Ok(Fencing {
            highest: kept.highest,
            // A claim from an earlier version may contain the complete cluster file of a large cluster.
            claim: kept.claim.map(|claim| match claim.intent.whole {
                Some(_) => claim,
                None => claim.for_hosts(),
            }),
            connected,
        })
    }

    /// Whether an operator works on this host: it holds the lock, and is connected or has asked for it within `recently`.
    pub(crate) fn is_in_use(&self, recently: std::time::Duration) -> bool {
        let asked = self.file().metadata().and_then(|about| about.modified());
        let is_recent = asked.is_ok_and(|at| at.elapsed().is_ok_and(|age| age < recently));
        self.look()
            .is_ok_and(|own| own.claim.is_some() && (own.connected || is_recent))
    }

    /// Grants the fence to `claim`. `held` is what this session already holds.
    pub(crate) fn claim(
        &self,
        claim: Claim,
        held: Option<&SessionLock>,
        mark: Option<&HostMark>,
    ) -> Result<(Fencing, SessionLock), FenceError> {
        if let Some(mark) = mark
            && mark.cluster != claim.intent.spec.name
        {
            return Err(foreign(mark, &claim).into());
        }
        let _alone = self.alone()?;
        let kept = self.kept()?;
        self.judge(&kept, &claim, held, mark)?;
        let kept = FenceFile {
            highest: claim.fence,
            claim: Some(claim.clone()),
        };
        durable::write_json(&self.file(), &kept)?;
        let held = self.hold(claim.fence)?;
        self.forget_others(claim.fence);
        let fencing = Fencing {
            highest: claim.fence,
            claim: Some(claim),
            connected: true,
        };
        Ok((fencing, held))
    }

    fn judge(
        &self,
        kept: &FenceFile,
        claim: &Claim,
        held: Option<&SessionLock>,
        mark: Option<&HostMark>,
    ) -> Result<(), FenceError> {
        let fenced = || Refusal::LockLost {
            token: claim.fence,
            highest: kept.highest,
            holder: kept.claim.as_ref().map_or_else(
                || "an operation that has ended".to_owned(),
                |c| c.operator.to_string(),
            ),
        };
        if claim.fence < kept.highest || claim.fence == Fence::default() {
            return Err(fenced().into());
        }
        let Some(in_force) = &kept.claim else {
            // The same token again would come from a second operator who has read the same number.
            return if claim.fence > kept.highest {
                Ok(())
            } else {
                Err(fenced().into())
            };
        };
        // The same run claims again, maybe over a new connection, and maybe with a higher token because another host requires one.
        if in_force.operator == claim.operator {
            return Ok(());
        }
        if claim.fence == kept.highest {
            return Err(fenced().into());
        }
        let own_session = held.is_some_and(|held| held.fence == in_force.fence);
        let there = !own_session && self.connected(in_force.fence)?;
        let own_run = (&in_force.operator.user, &in_force.operator.machine)
            == (&claim.operator.user, &claim.operator.machine);
        // Another operator may finish the same operation, but not start a different one meanwhile.
        if there || !(own_run || in_force.intent.yields_to(&claim.intent)) {
            let node = mark.map(|mark| mark.node.clone()).or_else(|| self.name());
            return Err(Refusal::OperationInProgress {
                holder: in_force.operator.to_string(),
                goal: in_force.intent.goal.to_string(),
                hosts: node.into_iter().collect(),
            }
            .into());
        }
        Ok(())
    }

    /// Ends the operation with that token. The token remains the highest one. It is no error to end an operation twice.
    pub(crate) fn release(&self, fence: Fence) -> Result<Fencing, FenceError> {
        let _alone = self.alone()?;
        let mut kept = self.kept()?;
        match &kept.claim {
            Some(claim) if claim.fence == fence => {
                kept.claim = None;
                durable::write_json(&self.file(), &kept)?;
            }
            None if kept.highest == fence => {}
            other => {
                return Err(Refusal::LockLost {
                    token: fence,
                    highest: kept.highest,
                    holder: other.as_ref().map_or_else(
                        || "an operation that has ended".to_owned(),
                        |claim| claim.operator.to_string(),
                    ),
                }
                .into());
            }
        }
        Ok(Fencing {
            highest: kept.highest,
            claim: None,
            connected: false,
        })
    }

    /// Marks this session as one that serves the operator with that token.
    pub(crate) fn hold(&self, fence: Fence) -> Result<SessionLock, FileError> {
        let path = self.holder(fence);
        let lock = FileLock::shared(self.open(&path)?).map_err(FileError::new("lock", &path))?;
        Ok(SessionLock { fence, _lock: lock })
    }

    /// Whether a session currently serves the operator with that token.
    fn connected(&self, fence: Fence) -> Result<bool, FileError> {
        let path = self.holder(fence);
        let file = match File::open(&path) {
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(false),
            result => result.map_err(FileError::new("read", &path))?,
        };
        let lock = FileLock::try_exclusive(file).map_err(FileError::new("lock", &path))?;
        Ok(lock.is_none())
    }

    fn holder(&self, fence: Fence) -> PathBuf {
        self.paths.run(&format!("operator-{fence}"))
    }

    /// Removes the lock files of superseded tokens, which are useless. A file that cannot be removed does no harm.
    fn forget_others(&self, fence: Fence) {
        let Ok(entries) = fs::read_dir(self.paths.run("")) else {
            return;
        };
        for entry in entries.flatten() {
            let name = entry.file_name();
            let other = name.to_str().and_then(|n| n.strip_prefix("operator-"));
            if other
                .and_then(|n| n.parse().ok())
                .is_some_and(|n: u64| n < fence.0)
            {
                let _ = fs::remove_file(entry.path());
            }
        }
    }

    /// Takes the lock with which only one session at a time reads and replaces the file.
    fn alone(&self) -> Result<FileLock, FileError> {
        let path = self.paths.run("fence-lock");
        FileLock::exclusive(self.open(&path)?).map_err(FileError::new("lock", &path))
    }

    fn open(&self, path: &std::path::Path) -> Result<File, FileError> {
        durable::private_folder(&self.paths.run(""))?;
        File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)
            .map_err(FileError::new("open", path))
    }

    /// The machine's own host name, if it has no ownership marker yet.
    fn name(&self) -> Option<NodeName> {
        let name = durable::read_text(&self.paths.at("/proc/sys/kernel/hostname")).ok()??;
        name.trim().parse().ok()
    }
}

fn foreign(mark: &HostMark, claim: &Claim) -> Refusal {
    Refusal::ForeignHost {
        node: mark.node.clone(),
        mark: format!("cluster `{}` as `{}`", mark.cluster, mark.node),
        expected: format!("cluster `{}`", claim.intent.spec.name),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::testing;
    use quorate_plan::Operator;

    fn claim(fence: u64, user: &str, run: &str) -> Claim {
        Claim {
            fence: Fence(fence),
            operator: Operator {
                user: user.into(),
                machine: "desk".into(),
                pid: 1,
                run: run.into(),
            },
            since: 0,
            intent: testing::intent(),
        }
    }

    fn other_intent(mut claim: Claim) -> Claim {
        claim.intent.spec.kubernetes = "1.36.3".into();
        claim
    }

    fn refusal<T>(result: Result<T, FenceError>) -> Refusal {
        match result {
            Err(FenceError::Refused(refusal)) => *refusal,
            Err(FenceError::File(err)) => panic!("{err}"),
            Ok(_) => panic!("granted"),
        }
    }

    #[test]
    fn lower_and_equal_tokens_of_others_are_refused() {
        let machine = testing::machine();
        let fences = Fences::new(&machine.paths);
        assert_eq!(fences.look().unwrap(), Fencing::default());
        assert!(matches!(
            refusal(fences.claim(claim(0, "ann", "r1"), None, None)),
            Refusal::LockLost { .. }
        ));
        let (fencing, held) = fences.claim(claim(5, "ann", "r1"), None, None).unwrap();
        assert!(fencing.connected);
        drop(held);
        for token in [4, 5] {
            let refused = refusal(fences.claim(claim(token, "bob", "r2"), None, None));
            assert!(
                matches!(refused, Refusal::LockLost { .. }),
                "{token}: {refused}"
            );
        }
        // The token remains after its operation has ended.
        fences.release(Fence(5)).unwrap();
        let refused = refusal(fences.claim(claim(5, "bob", "r2"), None, None));
        assert!(matches!(refused, Refusal::LockLost { .. }), "{refused}");
        fences.claim(claim(6, "bob", "r2"), None, None).unwrap();
        let refused = refusal(fences.release(Fence(5)));
        assert!(matches!(refused, Refusal::LockLost { .. }), "{refused}");
    }

    #[test]
    fn an_operator_who_is_there_is_not_taken_over() {
        let machine = testing::machine();
        let fences = Fences::new(&machine.paths);
        let (_, held) = fences.claim(claim(1, "ann", "r1"), None, None).unwrap();
        for other in [
            claim(2, "bob", "r2"),
            claim(2, "ann", "r3"),
            other_intent(claim(2, "ann", "r3")),
        ] {
            let refused = refusal(fences.claim(other, None, None));
            assert!(
                matches!(refused, Refusal::OperationInProgress { .. }),
                "{refused}"
            );
        }
        assert!(fences.look().unwrap().connected);
        drop(held);
        assert!(!fences.look().unwrap().connected);
    }

    #[test]
    fn a_crashed_run_is_taken_over_by_its_own_operator_or_finished_by_another() {
        for (next, granted) in [
            (claim(2, "ann", "r2"), true),
            (other_intent(claim(2, "ann", "r2")), true),
            (claim(2, "bob", "r2"), true),
            (other_intent(claim(2, "bob", "r2")), false),
        ] {
            let machine = testing::machine();
            let fences = Fences::new(&machine.paths);
            drop(fences.claim(claim(1, "ann", "r1"), None, None).unwrap());
            let result = fences.claim(next.clone(), None, None);
            if granted {
                assert_eq!(result.unwrap().0.claim, Some(next));
                assert!(
                    !machine.paths.run("operator-1").exists(),
                    "old lock files go"
                );
            } else {
                assert!(matches!(
                    refusal(result),
                    Refusal::OperationInProgress { .. }
                ));
                assert_eq!(fences.look().unwrap().highest, Fence(1));
            }
        }
    }

    #[test]
    fn the_same_run_may_ask_again_and_raise_its_token() {
        let machine = testing::machine();
        let fences = Fences::new(&machine.paths);
        let (_, first) = fences.claim(claim(1, "ann", "r1"), None, None).unwrap();
        let (_, second) = fences.claim(claim(1, "ann", "r1"), None, None).unwrap();
        drop(first);
        assert!(
            fences.look().unwrap().connected,
            "the other session is there"
        );
        let (fencing, _third) = fences
            .claim(claim(7, "ann", "r1"), Some(&second), None)
            .unwrap();
        assert_eq!(fencing.highest, Fence(7));
    }

    #[test]
    fn crash_points_leave_the_old_fence_or_the_new_one() {
        let machine = testing::machine();
        let fences = Fences::new(&machine.paths);
        drop(fences.claim(claim(3, "ann", "r1"), None, None).unwrap());
        let file = machine.paths.state("fence.json");
        let old = fs::read(&file).unwrap();
        // The process was killed while it wrote the new file, of which any part may exist.
        let beside = machine.paths.state(".fence.json.quorate-new");
        for cut in [0, 1, old.len() / 2, old.len()] {
            fs::write(&beside, &old[..cut]).unwrap();
            assert_eq!(fences.look().unwrap().highest, Fence(3), "cut at {cut}");
        }
        drop(fences.claim(claim(4, "ann", "r1"), None, None).unwrap());
        assert_eq!(fences.look().unwrap().highest, Fence(4));
        // A damaged file permits nothing.
        for garbage in [&b""[..], b"{", b"{\"highest\":1}garbage", b"null"] {
            fs::write(&file, garbage).unwrap();
            assert!(fences.look().is_err(), "{garbage:?}");
            assert!(matches!(
                fences.claim(claim(9, "ann", "r1"), None, None),
                Err(FenceError::File(_))
            ));
        }
    }

    #[test]
    fn another_clusters_host_is_not_claimed() {
        let machine = testing::machine();
        let mark = HostMark {
            cluster: "other".parse().unwrap(),
            node: "cp-1".parse().unwrap(),
            disposable: true,
        };
        let refused =
            refusal(Fences::new(&machine.paths).claim(claim(1, "ann", "r1"), None, Some(&mark)));
        assert!(matches!(refused, Refusal::ForeignHost { .. }), "{refused}");
    }
}
