//! Ensures that the guard against empty data is installed. A marker outside etcd's data contains the member ID of this host. If the marker exists and
//! the data does not, the kubelet does not start.
//!
//! Without the guard, an initial member whose volume fails to mount would create a new, empty cluster that looks healthy, since its manifest still
//! tells it to bootstrap.

use quorate_plan::{MemberId, Permit, observation::MemberMark, state};

use super::{ANSWER_WITHIN, Act, TOOL_WITHIN, Work};
use crate::{
    error::ActionError,
    facts::{self, broken_files::GUARD},
    kubernetes::clients::{self, flag_of},
    runtime::own_files,
    system::{command::Command, durable},
};

impl Act for state::Guarded {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let client = clients::etcd(work.paths, clients::LOCAL_ETCD)?;
        let (status, members) = tokio::join!(
            client.status(ANSWER_WITHIN),
            client.members(true, ANSWER_WITHIN)
        );
        let status = status.map_err(ActionError::etcd("this member's status"))?;
        let members = members.map_err(ActionError::etcd("the member list"))?;
        let voter = members
            .iter()
            .any(|member| member.id == status.member_id && !member.is_learner);
        if !voter {
            return Err(ActionError::new(
                format!("etcd member {} is not a voter", status.member_id),
                "run `quorate status` to see the members",
            ));
        }
        // Install the drop-in before the marker: where the marker exists, both work.
        install(work).await?;
        let mark = MemberMark {
            cluster_id: status.cluster_id.to_string(),
            member: MemberId(status.member_id.0),
        };
        Ok(durable::write_json(
            &work.paths.state("etcd-member.json"),
            &mark,
        )?)
    }
}

/// Installs the drop-in.
pub(super) async fn install(work: &Work<'_>) -> Result<(), ActionError> {
    let manifests = work.seen.host(work.node)?.manifests.get()?;
    let data = flag_of(manifests, "etcd", "data-dir").unwrap_or(facts::ETCD_DATA);
    let text = drop_in(data);
    own_files::write(work.paths, GUARD, &text, 0o644)?;
    let reload = Command::new("systemctl", TOOL_WITHIN).arg("daemon-reload");
    work.tools.run(reload).await?;
    Ok(())
}

/// Removes the guard, because this host is not to be an etcd member. The kubelet then starts without data.
pub(super) async fn lift(work: &Work<'_>) -> Result<(), ActionError> {
    if work.paths.at(GUARD).exists() {
        own_files::remove(work.paths, GUARD)?;
        let reload = Command::new("systemctl", TOOL_WITHIN).arg("daemon-reload");
        work.tools.run(reload).await?;
    }
    Ok(())
}

/// The systemd drop-in. The data directory is an argument of the script rather than a part of it: existing clusters may use any path.
fn drop_in(data: &str) -> String {
    let quoted = quoted(data);
    // systemd also expands variables in commands.
    let argument = quoted.replace('$', "$$");
    format!(
        "# Written by Quorate, which stops updating this file if you edit it.\n\
         # This host is a member of etcd. With its data gone it must not start: it would found a new cluster or vote on what it forgot.\n\
         [Unit]\nRequiresMountsFor={quoted}\n\n\
         [Service]\n\
         ExecStartPre=/bin/sh -c 'test ! -e /var/lib/quorate/etcd-member.json || ls \"$$1\"/member/wal/*.wal >/dev/null 2>&1 || \
         {{ echo \"quorate: this host was a member of etcd and $$1 holds no write-ahead log: not starting\" >&2; exit 1; }}' sh {argument}\n"
    )
}

/// Quotes one word of a systemd unit.
fn quoted(path: &str) -> String {
    let escaped = path
        .replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('%', "%%");
    format!("\"{escaped}\"")
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Runs exactly the text that systemd would run, on folders of the test.
    #[test]
    fn the_guard_lets_only_data_or_no_member_start() {
        let machine = crate::testing::machine();
        let root = machine.paths.at("/").display().to_string();
        let data = format!("{root}var/lib/my $HOME's etcd");
        let text = drop_in(&data);
        let script = text
            .split_once("-c '")
            .and_then(|(_, rest)| rest.split_once("' sh "))
            .unwrap()
            .0
            .replace("/var/lib/", &format!("{root}var/lib/"))
            .replace("$$", "$");
        let starts = || {
            let out = Command::new("/bin/sh")
                .args(["-c", &script, "sh", &data])
                .output()
                .unwrap();
            (out.status.success(), String::from_utf8(out.stderr).unwrap())
        };
        assert!(starts().0, "no member");
        machine.write("/var/lib/quorate/etcd-member.json", "{}");
        let (started, said) = starts();
        assert!(!started && said.contains("no write-ahead log"), "{said}");
        std::fs::create_dir_all(format!("{data}/member/wal")).unwrap();
        assert!(!starts().0, "an empty folder is no data");
        std::fs::write(format!("{data}/member/wal/0-0.wal"), "x").unwrap();
        assert!(starts().0, "data");
    }

    #[test]
    fn a_folder_is_one_word() {
        let text = drop_in("/srv/50% of \"it\" for $5");
        let word = r#""/srv/50%% of \"it\" for $5""#;
        assert!(
            text.contains(&format!("\nRequiresMountsFor={word}\n")),
            "{text}"
        );
        assert!(
            text.ends_with(&format!(" sh {}\n", word.replace('$', "$$"))),
            "{text}"
        );
    }
}
