//! Tests the nodes' packet rules together with those of a newer `nft`, which hosts with Debian 13 have. The programs of the test machine represent
//! those in the images of kube-proxy and Flannel, which come from Debian 12. The rules are in a separate network namespace.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use quorate_plan::{kubeadm::PROXY_MODE, observation::OldAddressRule};

use crate::{network::old_address, testing};

/// Extracts the programs of Debian 13 into a folder, without installing them.
const FETCH: &str = r#"
mkdir -p "$1/lists/partial" "$1/archives/partial" "$1/root"
site=$(apt-get indextargets --format '$(SITE)' 'Created-By: Packages' 'Origin: Debian' | head -n 1)
echo "deb $site trixie main" >"$1/sources.list"
apt="apt-get -qq -o Dir::Etc::sourcelist=$1/sources.list -o Dir::Etc::sourceparts=/dev/null -o Dir::State::lists=$1/lists -o Dir::Cache=$1"
$apt update
cd "$1/archives"
$apt download nftables libnftables1 libnftnl11 libmnl0 libxtables12 libgmp10 libjansson4 libedit2 libtinfo6 libbsd0 libmd0 libc6
for package in *.deb; do dpkg-deb --extract "$package" "$1/root"; done
cat >"$1/partial" <<'END'
#!/bin/sh
usr=$(dirname "$0")/root/usr
exec "$usr/lib"/*-linux-gnu*/ld-linux-*.so.* --library-path "$(echo "$usr/lib"/*-linux-gnu*)" "$usr/sbin/nft" "$@"
END
chmod +x "$1/partial"
"$1/partial" --version
mv "$1/partial" "$1/nft"
"#;

/// Debian 13's `nft`, which is stored below the target directory. `None`: it is not available, and the reason has been printed.
fn newer_nft() -> Option<PathBuf> {
    let target = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/newer-nft");
    fs::create_dir_all(&target).unwrap();
    let folder = target.canonicalize().unwrap();
    let program = folder.join("nft");
    if !program.exists() {
        let mut fetch = Command::new("sh");
        let out = fetch.args(["-ec", FETCH, "sh"]).arg(&folder).output();
        let out = out.unwrap();
        if !out.status.success() {
            let said = String::from_utf8_lossy(&out.stderr);
            eprintln!("SKIPPED: Debian 13's nft cannot be had: {said}");
            return None;
        }
    }
    Some(program)
}

/// Rules of a host's administrator with named sets or verdict maps.
const OF_HOSTS: [&str; 2] = [
    "add table inet f2b-table\nadd set inet f2b-table addr-set-sshd { type ipv4_addr ; }\n",
    "table inet filter {\n\tchain input {\n\t\ttype filter hook input priority 0; policy accept;\n\t\t\
     ct state vmap { invalid : drop, established : accept }\n\t}\n}\n",
];

/// A short version of the rules of kube-proxy and Flannel in iptables mode.
const IPTABLES: &str = "*nat\n:KUBE-SERVICES - [0:0]\n:KUBE-SVC-A - [0:0]\n:KUBE-SEP-A - [0:0]\n:KUBE-POSTROUTING - [0:0]\n:FLANNEL-POSTRTG - [0:0]\n\
    -A PREROUTING -m comment --comment \"kubernetes service portals\" -j KUBE-SERVICES\n\
    -A KUBE-SERVICES -m comment --comment a -m tcp -p tcp -d 10.96.0.1/32 --dport 443 -j KUBE-SVC-A\n\
    -A KUBE-SERVICES -m addrtype --dst-type LOCAL -j RETURN\n\
    -A KUBE-SVC-A -m statistic --mode random --probability 0.5 -j KUBE-SEP-A\n\
    -A KUBE-SEP-A -m tcp -p tcp -j DNAT --to-destination 10.0.0.1:6443\n\
    -A KUBE-POSTROUTING -m mark ! --mark 0x4000/0x4000 -j RETURN\n\
    -A KUBE-POSTROUTING -j MASQUERADE --random-fully\n\
    -A FLANNEL-POSTRTG -s 10.244.0.0/16 ! -d 224.0.0.0/4 -j MASQUERADE --random-fully\nCOMMIT\n";

/// A short version of kube-proxy's rules in nftables mode.
const NFTABLES: &str = "add table ip kube-proxy { comment \"rules for kube-proxy\" ; }\nadd chain ip kube-proxy services\n\
    add set ip kube-proxy cluster-ips { type ipv4_addr ; comment \"Active ClusterIPs\" ; }\n\
    add map ip kube-proxy service-ips { type ipv4_addr . inet_proto . inet_service : verdict ; }\n\
    add rule ip kube-proxy services ip daddr . meta l4proto . th dport vmap @service-ips\n\
    add rule ip kube-proxy services ip daddr @cluster-ips fib daddr type local drop\n";

#[test]
fn node_rules_and_those_of_a_newer_nft_get_along() {
    if !testing::has_packet_filters() {
        return;
    }
    let Some(newer) = newer_nft() else { return };
    let folder = tempfile::tempdir().unwrap();
    let run = |host: &str, script: &str| {
        for (name, text) in [
            ("host", host),
            ("iptables", IPTABLES),
            ("nftables", NFTABLES),
        ] {
            fs::write(folder.path().join(name), text).unwrap();
        }
        let out = Command::new("unshare")
            .args(["--net", "--map-root-user", "sh", "-ec", script])
            .current_dir(folder.path())
            .env("NEWER", &newer)
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&out.stderr);
        assert!(
            out.status.success(),
            "{host}\n{script}\n{}: {said}",
            out.status
        );
    };

    // The mode of new clusters works together with rules of either version, and each version can list the result.
    assert_eq!(PROXY_MODE.name(), "iptables");
    let restore = "iptables-nft-restore --noflush iptables; iptables-nft-save";
    for host in OF_HOSTS {
        run(
            host,
            &format!("\"$NEWER\" -f host; {restore}; \"$NEWER\" list ruleset"),
        );
        run(host, &format!("nft -f host; {restore}; nft list ruleset"));
    }

    // Quorate's own sets on a converted host do not break the mode that its kube-proxy already uses.
    let rule = OldAddressRule {
        address: [10, 0, 0, 11].into(),
        inside: ["10.0.0.11", "10.244.0.0/16"].map(str::to_owned).into(),
        remember_s: 86_400,
        refuse: false,
    };
    let own = old_address::rules(&rule).unwrap();
    run(
        &own,
        "\"$NEWER\" -f host; nft -f nftables; nft list ruleset",
    );
    run(&own, &format!("\"$NEWER\" -f host; {restore}"));
}
