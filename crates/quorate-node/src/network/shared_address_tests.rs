//! The kernel itself checks the rules. keepalived checks its configuration only in the tests on real hosts.

use std::fs;

use super::*;
use crate::testing;

fn note(peers: &[(&str, u8)]) -> Note {
    Note {
        address: [10, 0, 0, 9].into(),
        port: 6443,
        node: "cp-2".parse().unwrap(),
        own: [10, 0, 0, 12].into(),
        interface: "eth0".into(),
        peers: peers
            .iter()
            .map(|(name, last)| (name.parse().unwrap(), [10, 0, 0, *last].into()))
            .collect(),
    }
}

#[test]
fn nft_takes_the_rules_twice_and_beside_those_of_an_old_address() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("rules");
    fs::write(&file, rules(&note(&[]))).unwrap();
    let script = format!(
        "nft add table ip quorate-old-address && nft -f {0} && nft -f {0} && \
         nft list table ip {TABLE} && nft delete table ip {TABLE} && nft list table ip quorate-old-address",
        file.display()
    );
    let out = std::process::Command::new("unshare")
        .args(["--net", "--map-root-user", "sh", "-c", &script])
        .output()
        .unwrap();
    let said = String::from_utf8(out.stdout).unwrap();
    assert!(
        out.status.success(),
        "{said}{}",
        String::from_utf8_lossy(&out.stderr)
    );
    let rule = "ip daddr 10.0.0.9 fib daddr type local tcp dport 6443 redirect to :7443";
    assert_eq!(said.matches(rule).count(), 2, "{said}");
}

#[test]
fn every_host_tells_its_peers_and_nobody_else() {
    let text = config(&note(&[("cp-1", 11), ("cp-3", 13)]));
    assert!(text.contains("    unicast_src_ip 10.0.0.12\n    unicast_peer {\n        10.0.0.11\n        10.0.0.13\n    }\n"));
    assert!(text.contains("    virtual_router_id 9\n    priority 180\n"));
    assert!(text.contains("    state BACKUP\n    nopreempt\n"));
    assert!(text.contains("        10.0.0.9/32 dev eth0\n"));
    assert_eq!(text.matches('{').count(), text.matches('}').count());
    assert!(!config(&note(&[])).contains("unicast_peer"));
    assert!(config(&note(&[])).contains("priority 200\n"));
}

#[test]
fn a_router_id_is_never_none() {
    for (last, id) in [(9, 9), (255, 255), (0, 255)] {
        assert_eq!(router_id([10, 0, 0, last].into()), id);
    }
}

/// Runs the real check against a server that keeps the connection, one that closes it, and none.
#[test]
fn the_check_asks_for_a_connection_that_is_kept() {
    let folder = tempfile::tempdir().unwrap();
    let run = |port: u16| {
        let file = folder.path().join("check");
        let own = format!("127.0.0.1/{BALANCER_ON_CONTROL_PLANE}");
        let real = check(Ipv4Addr::LOCALHOST.into());
        let text = real.replace(&own, &format!("127.0.0.1/{port}"));
        assert_ne!(text, real);
        fs::write(&file, text).unwrap();
        let status = std::process::Command::new("bash").arg(&file).status();
        status.unwrap().success()
    };
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    assert!(run(port), "it waits for the client to speak");
    let ends = std::thread::spawn(move || {
        for _ in 0..2 {
            drop(listener.accept().unwrap());
        }
    });
    assert!(!run(port), "nobody is behind it");
    ends.join().unwrap();
    assert!(!run(port), "nobody listens");
}

#[test]
fn what_was_written_is_known_to_be_changed() {
    let machine = testing::machine();
    assert_eq!(look(&machine.paths).unwrap().share, None);
    assert!(!has_part(&machine.paths));
    let note = note(&[("cp-1", 11)]);
    for (path, text, mode) in files(&machine.paths, &note) {
        durable::write(&machine.paths.at(path), text.as_bytes(), mode).unwrap();
    }
    assert!(intact(&machine.paths, &note).unwrap());
    machine.write(
        CHECK,
        include_str!("../../../quorate/tests/released/host/etc/quorate/balancer-serves"),
    );
    assert!(intact(&machine.paths, &note).unwrap());
    durable::write_json(&machine.paths.state(NOTE), &note).unwrap();
    assert!(edited_earlier(&machine.paths).unwrap().is_empty());
    machine.write(
        CONFIG,
        config(&note).replace("advert_int 0.5", "advert_int 1"),
    );
    let edited = [(CONFIG.to_owned(), ["advert_int".to_owned()].into())];
    assert_eq!(edited_earlier(&machine.paths).unwrap(), edited.into());
    assert!(intact(&machine.paths, &note).unwrap());
    machine.write(CONFIG, "");
    assert!(!intact(&machine.paths, &note).unwrap());
    machine.write("/var/lib/quorate/shared-address.json", "{");
    assert!(look(&machine.paths).is_err());
    assert!(has_part(&machine.paths));
}

#[test]
fn keepalived_runs_by_its_units_account() {
    let share = Share {
        address: [10, 0, 0, 9].into(),
        port: 6443,
        peers: BTreeMap::new(),
        intact: true,
        lacks_watchdog: false,
        active: false,
        redirects: true,
        holds: true,
    };
    let sharing = |share| {
        Seen::now(Sharing {
            keepalived: true,
            share,
        })
    };
    let unit = Unit {
        active: true,
        enabled: true,
        state: "active/running".into(),
    };
    let units = Seen::now([("quorate-keepalived".to_owned(), unit)].into());
    let unknown = Seen::Unknown(quorate_plan::Missing::not_looked("units"));
    let with = |share, units: &_| with_unit(sharing(share), units);
    let seen = with(Some(share.clone()), &units);
    assert!(seen.get().unwrap().share.as_ref().unwrap().active);
    assert!(with(Some(share), &unknown).get().is_err());
    assert!(with(None, &unknown).get().is_ok());
}

#[test]
fn the_note_of_the_last_release_is_read() {
    let path = crate::released_tests::host().state(NOTE);
    let read: Note = durable::read_json(&path).unwrap().unwrap();
    let expected = Note {
        address: [10, 0, 0, 10].into(),
        node: "cp-1".parse().unwrap(),
        own: [10, 0, 0, 11].into(),
        ..note(&[("cp-2", 12), ("cp-3", 13)])
    };
    assert_eq!(read, expected);
}
