//! Removes the packet rules of Kubernetes from the kernel: those of kube-proxy, the pod network and the kubelet. They are identified by their names.
//! All other rules stay. Start at [`clear`]. The functions for tables also serve Quorate's own rules.

use std::{io, path::Path};

use nix::errno::Errno;
use quorate_base::flannel;
use serde_json::Value;

use crate::{
    error::ActionError,
    kubernetes::kubeadm::Private,
    network::netlink,
    system::{
        command::{Command, CommandError, TOOL_WITHIN, Tools, installed},
        durable::FileError,
        paths::Paths,
    },
};

/// nftables tables that only kube-proxy and Flannel use, in the families `ip` and `ip6`.
const TABLES: [&str; 3] = ["kube-proxy", flannel::TABLE_IPV4, flannel::TABLE_IPV6];

/// Prefixes of the iptables chains that Kubernetes and pod networks create.
const CHAINS: [&str; 5] = [
    "KUBE-",
    flannel::CHAIN_PREFIX,
    "CNI-",
    "CILIUM_",
    "OLD_CILIUM_",
];

/// Maximum size of the rules to read, in bytes. kube-proxy has about 1 KiB of rules for each Service.
const RULES_BYTES_MAX: usize = 256 << 20;

/// Removes the rules. If a program is not installed, it has created none.
///
/// # Errors
/// If a program fails.
pub(crate) async fn clear(paths: &Paths, tools: &Tools) -> Result<(), ActionError> {
    if installed(paths, "nft") {
        let list = Command::new("nft", TOOL_WITHIN).args(["list", "tables"]);
        for table in own_tables(&tools.run(list).await?.text()?) {
            let delete = Command::new("nft", TOOL_WITHIN).args(["delete", "table"]);
            tools.run(delete.args(table)).await?;
        }
    }
    for program in ["iptables", "ip6tables"] {
        if installed(paths, program) {
            clear_chains(paths, tools, program).await?;
        }
    }
    if installed(paths, "nft") {
        clear_chains_of_images(paths, tools).await?;
    }
    Ok(())
}

/// Removes rules with `nft`. kube-proxy and Flannel use the `iptables` in their own images. Its rules remain if the host has no `iptables`, or one
/// that manages the kernel's older tables.
async fn clear_chains_of_images(paths: &Paths, tools: &Tools) -> Result<(), ActionError> {
    let list = Command::new("nft", TOOL_WITHIN)
        .args(["-j", "list", "ruleset"])
        .output_bytes_max(RULES_BYTES_MAX);
    let without = taken_out_of_nft(&tools.run(list).await?.text()?);
    if without.is_empty() {
        return Ok(());
    }
    let file = Private::file(paths, "nft", without.as_bytes())?;
    let run = Command::new("nft", TOOL_WITHIN).arg("-f").arg(file.path());
    tools.run(run).await?;
    Ok(())
}

/// Whether the kernel has a table of the family `ip` or `inet` with that name. Every observation asks, and `nft` is slow to start.
///
/// # Errors
/// If the kernel does not list its tables.
pub(crate) fn has_table(name: &str) -> Result<bool, FileError> {
    /// `NFT_MSG_GETTABLE` of the nftables subsystem.
    const GET_TABLES: u16 = 0xa01;
    const NAME: u16 = 1;
    /// kube-proxy may change its rules during a listing, which makes it invalid.
    const ATTEMPTS: usize = 10;
    let is_it = |table: &[u8]| {
        let found = netlink::attribute(table, NAME)?.strip_suffix(b"\0")?;
        (found == name.as_bytes()).then_some(())
    };
    let list = |family| netlink::dump_netfilter(GET_TABLES, family, is_it);
    let mut listings =
        (0..ATTEMPTS).map(|_| Ok([list(netlink::IPV4)?, list(netlink::INET)?].concat()));
    let listing = listings.find(|listing| *listing != Err(Errno::EAGAIN));
    let found = listing
        .unwrap_or(Err(Errno::EAGAIN))
        .map_err(io::Error::from);
    Ok(!found
        .map_err(FileError::new(
            "look for the nftables table",
            Path::new(name),
        ))?
        .is_empty())
}

async fn clear_chains(paths: &Paths, tools: &Tools, program: &str) -> Result<(), ActionError> {
    let save = async || -> Result<String, CommandError> {
        let save =
            Command::new(format!("{program}-save"), TOOL_WITHIN).output_bytes_max(RULES_BYTES_MAX);
        tools.run(save).await?.text()
    };
    let without = taken_out(&save().await?);
    if without.is_empty() {
        return Ok(());
    }
    let file = Private::file(paths, program, without.as_bytes())?;
    let restore = Command::new(format!("{program}-restore"), TOOL_WITHIN)
        .arg("--noflush")
        .arg(file.path());
    tools.run(restore).await?;
    Ok(())
}

/// Family and name of the Kubernetes tables in the output of `nft list tables`.
fn own_tables(list: &str) -> Vec<[String; 2]> {
    list.lines()
        .filter_map(|line| {
            let mut words = line.split_whitespace();
            let (Some("table"), Some(family), Some(name)) =
                (words.next(), words.next(), words.next())
            else {
                return None;
            };
            let own = matches!(family, "ip" | "ip6") && TABLES.contains(&name);
            own.then(|| [family.to_owned(), name.to_owned()])
        })
        .collect()
}

fn is_own(chain: &str) -> bool {
    CHAINS.iter().any(|prefix| chain.starts_with(prefix))
}

/// The input for `iptables-restore` that removes the Kubernetes rules from the output of `iptables-save`. It deletes other rules that jump to the
/// chains, then empties the chains, and then deletes them.
fn taken_out(save: &str) -> String {
    let mut out = String::new();
    let mut table = String::new();
    let (mut rules, mut chains) = (Vec::new(), Vec::new());
    for line in save.lines() {
        if let Some(name) = line.strip_prefix('*') {
            table = name.to_owned();
            rules.clear();
            chains.clear();
        } else if let Some(chain) = line.strip_prefix(':') {
            let name = chain.split_whitespace().next().unwrap_or_default();
            if is_own(name) {
                chains.push(name.to_owned());
            }
        } else if let Some(rule) = line.strip_prefix("-A ") {
            let mut words = rule.split_whitespace();
            let of = words.next().unwrap_or_default();
            let words: Vec<&str> = words.collect();
            let leads = words
                .windows(2)
                .any(|pair| matches!(pair[0], "-j" | "-g") && is_own(pair[1]));
            if leads && !is_own(of) {
                rules.push(format!("-D {rule}"));
            }
        } else if line == "COMMIT" && !(rules.is_empty() && chains.is_empty()) {
            out.push_str(&format!("*{table}\n"));
            for rule in &rules {
                out.push_str(&format!("{rule}\n"));
            }
            for verb in ["-F", "-X"] {
                for chain in &chains {
                    out.push_str(&format!("{verb} {chain}\n"));
                }
            }
            out.push_str("COMMIT\n");
        }
    }
    out
}

/// The input for `nft` that removes the Kubernetes rules from the tables of `iptables` in nftables, based on `nft -j list ruleset`. It has the same
/// order as [`taken_out`].
fn taken_out_of_nft(json: &str) -> String {
    let value: Value = serde_json::from_str(json).unwrap_or_default();
    let all = value["nftables"].as_array().map_or(&[][..], Vec::as_slice);
    let text = |one: &Value, key: &str| one[key].as_str().unwrap_or_default().to_owned();
    let table = |one: &Value| {
        let (family, table) = (text(one, "family"), text(one, "table"));
        let known = ["ip", "ip6"].contains(&family.as_str())
            && ["filter", "mangle", "nat", "raw"].contains(&table.as_str());
        known.then(|| format!("{family} {table}"))
    };
    let (mut rules, mut flushed, mut deleted) = (String::new(), String::new(), String::new());
    for one in all {
        if let Some((chain, table)) = one.get("chain").and_then(|it| Some((it, table(it)?))) {
            let name = text(chain, "name");
            let plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
            if is_own(&name) && name.chars().all(plain) {
                flushed.push_str(&format!("flush chain {table} {name}\n"));
                deleted.push_str(&format!("delete chain {table} {name}\n"));
            }
        } else if let Some((rule, table)) = one.get("rule").and_then(|it| Some((it, table(it)?))) {
            let chain = text(rule, "chain");
            let leads = rule["expr"].as_array().into_iter().flatten().any(|part| {
                let target = part.get("jump").or_else(|| part.get("goto"));
                target.is_some_and(|target| is_own(&text(target, "target")))
            });
            if let (true, false, Some(handle)) = (leads, is_own(&chain), rule["handle"].as_u64()) {
                rules.push_str(&format!("delete rule {table} {chain} handle {handle}\n"));
            }
        }
    }
    rules + &flushed + &deleted
}

/// The systemd unit that loads a table at boot, from the file `rules` in Quorate's state. `table` is its family and name.
pub(crate) fn unit(paths: &Paths, description: &str, rules: &str, table: &str) -> String {
    let load = match (paths.has_selinux(), loader(paths, rules)) {
        (true, script) => format!("/bin/sh -c '{script}'"),
        (false, command) => format!("/usr/bin/env {command}"),
    };
    format!(
        "# Written by Quorate.\n\
         [Unit]\n\
         Description={description}\n\
         DefaultDependencies=no\n\
         After=local-fs.target nftables.service\n\
         Before=network-pre.target shutdown.target\n\
         Wants=network-pre.target\n\
         Conflicts=shutdown.target\n\n\
         [Service]\n\
         Type=oneshot\n\
         RemainAfterExit=yes\n\
         ExecStart={load}\n\
         ExecReload={load}\n\
         ExecStop=-/usr/bin/env nft delete table {table}\n\n\
         [Install]\n\
         WantedBy=multi-user.target\n"
    )
}

/// The shell command in a unit that loads a file of rules. SELinux does not let `nft` read below `/var/lib`, so there it gets them as an argument.
pub(crate) fn loader(paths: &Paths, rules: &str) -> String {
    match paths.has_selinux() {
        true => format!("nft \"$$(cat /var/lib/quorate/{rules})\""),
        false => format!("nft -f /var/lib/quorate/{rules}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn the_kernel_lists_the_tables_that_nft_made() {
        if !nix::unistd::geteuid().is_root() {
            return eprintln!("SKIPPED: only root can give a thread its own network namespace");
        }
        let in_a_namespace = || {
            nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
            let has_after = |commands: &str| {
                let nft = std::process::Command::new("nft").arg(commands).status();
                assert!(nft.unwrap().success(), "{commands}");
                has_table("ours").unwrap()
            };
            assert!(!has_table("ours").unwrap());
            assert!(!has_after("add table ip6 ours; add table ip ours-too"));
            assert!(has_after("add table ip ours"));
            assert!(!has_after("delete table ip ours"));
            assert!(has_after("add table inet ours"));
        };
        std::thread::spawn(in_a_namespace).join().unwrap();
    }

    /// The kernel itself executes the commands, in a separate network namespace.
    #[test]
    fn chains_that_iptables_made_are_taken_out_by_nft() {
        if !testing::has_packet_filters() {
            return;
        }
        let folder = tempfile::tempdir().unwrap();
        let run = |script: &str| {
            let out = std::process::Command::new("unshare")
                .args(["--net", "--map-root-user", "sh", "-ec", script])
                .current_dir(folder.path())
                .output()
                .unwrap();
            let said = String::from_utf8_lossy(&out.stderr);
            assert!(out.status.success(), "{said}");
            String::from_utf8(out.stdout).unwrap()
        };
        let make = "iptables-nft -t nat -N KUBE-SERVICES; iptables-nft -t nat -N KUBE-SVC-A; iptables-nft -t nat -N MINE
            iptables-nft -t nat -A KUBE-SERVICES -m comment --comment x -j KUBE-SVC-A; iptables-nft -t nat -A KUBE-SVC-A -j RETURN
            iptables-nft -t nat -A PREROUTING -m comment --comment x -j KUBE-SERVICES; iptables-nft -t nat -A PREROUTING -j MINE
            iptables-nft -N FLANNEL-FWD; iptables-nft -A FORWARD -g FLANNEL-FWD; ip6tables-nft -t mangle -N KUBE-KUBELET-CANARY";
        let undo = taken_out_of_nft(&run(&format!("{make}; nft -j list ruleset")));
        std::fs::write(folder.path().join("undo"), undo).unwrap();
        // Handles are numbered from the first rule of a namespace, so they are the same here.
        let left = run(&format!("{make}; nft -f undo; nft list ruleset"));
        assert!(
            !left.contains("KUBE") && !left.contains("FLANNEL"),
            "{left}"
        );
        assert!(left.contains("jump MINE"), "{left}");
        assert_eq!(taken_out_of_nft("{}"), "");
    }

    #[test]
    fn tables_by_their_whole_names() {
        let list = "table ip kube-proxy\ntable ip6 kube-proxy\ntable inet kube-proxy\ntable ip flannel-ipv4\ntable ip mine-kube-proxy\ntable ip nat\n";
        let own: Vec<String> = own_tables(list).iter().map(|t| t.join(" ")).collect();
        assert_eq!(own, ["ip kube-proxy", "ip6 kube-proxy", "ip flannel-ipv4"]);
    }

    /// The rules of more Services than fit into the default output limit of a program.
    #[tokio::test]
    async fn a_long_list_of_rules_is_read_whole() {
        let machine = testing::machine();
        machine.write("/usr/sbin/iptables", "");
        let taken = machine.paths.at("/taken");
        let programs = [
            (
                "iptables-save",
                "echo '*nat'; echo ':KUBE-SERVICES - [0:0]'\n\
                 seq -f '-A KUBE-SERVICES -m comment --comment \"default/service-%06.0f\" -j RETURN' 30000\n\
                 echo COMMIT\n"
                    .to_owned(),
            ),
            ("iptables-restore", format!("cp \"$2\" {}\n", taken.display())),
        ];
        for (name, script) in programs {
            let place = format!("/bin/{name}");
            machine.write(&place, format!("#!/bin/sh\n{script}"));
            let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
            std::fs::set_permissions(machine.paths.at(&place), mode).unwrap();
        }
        let mut tools = Tools::default();
        tools.first = Some(machine.paths.at("/bin"));
        clear_chains(&machine.paths, &tools, "iptables")
            .await
            .unwrap();
        let expected = "*nat\n-F KUBE-SERVICES\n-X KUBE-SERVICES\nCOMMIT\n";
        assert_eq!(std::fs::read_to_string(taken).unwrap(), expected);
    }

    #[tokio::test]
    async fn a_long_list_of_nft_rules_is_read_whole() {
        let machine = testing::machine();
        let taken = machine.paths.at("/taken");
        let chain =
            r#"{"chain": {"family": "ip", "table": "nat", "name": "KUBE-SERVICES", "handle": 1}}"#;
        let rule = r#"{"rule": {"family": "ip", "table": "nat", "chain": "KUBE-SERVICES", "handle": %06.0f, "expr": []}}"#;
        let script = format!(
            "#!/bin/sh\nif [ \"$1\" = -f ]; then cp \"$2\" {}; exit; fi\n\
             echo '{{\"nftables\": ['; echo '{chain}'; seq -f ',{rule}' 100001 130000; echo ']}}'\n",
            taken.display()
        );
        machine.write("/bin/nft", script);
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        std::fs::set_permissions(machine.paths.at("/bin/nft"), mode).unwrap();
        let mut tools = Tools::default();
        tools.first = Some(machine.paths.at("/bin"));
        clear_chains_of_images(&machine.paths, &tools)
            .await
            .unwrap();
        let taken = std::fs::read_to_string(taken).unwrap();
        assert!(
            taken.contains("delete chain ip nat KUBE-SERVICES"),
            "{taken}"
        );
    }

    #[test]
    fn others_rules_stay() {
        let save = "# Generated\n*nat\n:PREROUTING ACCEPT [0:0]\n:KUBE-SERVICES - [0:0]\n:MINE - [0:0]\n:FLANNEL-POSTRTG - [0:0]\n\
                    -A PREROUTING -m comment --comment \"kubernetes service portals\" -j KUBE-SERVICES\n\
                    -A PREROUTING -j MINE\n-A KUBE-SERVICES -j RETURN\n-A POSTROUTING -g FLANNEL-POSTRTG\nCOMMIT\n\
                    *filter\n:INPUT ACCEPT [0:0]\n-A INPUT -i lo -j ACCEPT\nCOMMIT\n\
                    *mangle\n:KUBE-KUBELET-CANARY - [0:0]\nCOMMIT\n";
        let expected = "*nat\n-D PREROUTING -m comment --comment \"kubernetes service portals\" -j KUBE-SERVICES\n\
                        -D POSTROUTING -g FLANNEL-POSTRTG\n-F KUBE-SERVICES\n-F FLANNEL-POSTRTG\n-X KUBE-SERVICES\n-X FLANNEL-POSTRTG\nCOMMIT\n\
                        *mangle\n-F KUBE-KUBELET-CANARY\n-X KUBE-KUBELET-CANARY\nCOMMIT\n";
        assert_eq!(taken_out(save), expected);
        assert_eq!(taken_out("*filter\n:INPUT ACCEPT [0:0]\nCOMMIT\n"), "");
    }
}
