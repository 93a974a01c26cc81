//! The port matrix: files that are generated from it are up to date, and no port is open that must be closed. `QUORATE_BLESS=1` writes `ports.json`
//! again.

use std::{collections::BTreeSet, fs, path::Path};

use quorate_plan::spec::{
    Role,
    ports::{LOOPBACK, OPENINGS, Party, Protocol, between, needed, terraform},
};

#[test]
fn the_modules_have_the_matrix() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../terraform/modules/control-plane/ports.json");
    let text = terraform();
    serde_json::from_str::<serde_json::Value>(&text).unwrap();
    if std::env::var_os("QUORATE_BLESS").is_some() {
        fs::write(&path, &text).unwrap();
    }
    assert!(
        fs::read_to_string(&path).unwrap() == text,
        "terraform/modules/control-plane/ports.json is not fresh: QUORATE_BLESS=1 cargo test -p quorate-plan --test main ports, and then \
         terraform/tests/tables.py"
    );
}

#[test]
fn names_are_unique_and_ranges_go_up() {
    let names: BTreeSet<&str> = OPENINGS
        .iter()
        .map(|row| row.name)
        .chain(LOOPBACK.iter().map(|row| row.name))
        .collect();
    assert_eq!(names.len(), OPENINGS.len() + LOOPBACK.len());
    for row in OPENINGS {
        assert!(row.first <= row.last && !row.from.is_empty(), "{row:?}");
    }
}

#[test]
fn nodes_reach_each_other_but_for_ssh_and_etcd() {
    let open = |from: Role, to: Role, protocol: Protocol, port: u16| {
        between(from, to, &[])
            .any(|row| row.protocol == protocol && (row.first..=row.last).contains(&port))
    };
    let nodes = [Role::ControlPlane, Role::Worker];
    for (from, to) in nodes.iter().flat_map(|a| nodes.map(|b| (*a, b))) {
        // Pods in the host's network, kubelets, kube-proxy's health checks, node ports.
        for port in [80, 9100, 10250, 10256, 30000, 32767, 65535] {
            assert!(
                open(from, to, Protocol::Tcp, port),
                "{from:?} {to:?} {port}"
            );
        }
        for port in [53, 8472, 30000, 65535] {
            assert!(
                open(from, to, Protocol::Udp, port),
                "{from:?} {to:?} {port}"
            );
        }
        assert!(!open(from, to, Protocol::Tcp, 22), "{from:?} {to:?}");
    }
    for port in [22, 2379, 2380] {
        assert!(!open(Role::Worker, Role::ControlPlane, Protocol::Tcp, port));
        assert!(!open(
            Role::Balancer,
            Role::ControlPlane,
            Protocol::Tcp,
            port
        ));
    }
    assert!(!open(Role::Balancer, Role::Worker, Protocol::Tcp, 30000));
    assert!(!open(Role::Worker, Role::Balancer, Protocol::Tcp, 22));
}

#[test]
fn etcd_is_open_to_control_plane_nodes_alone_and_loopback_ports_to_no_client_outside() {
    let on = |port: u16| {
        OPENINGS.iter().filter(move |row| {
            row.protocol == Protocol::Tcp && (row.first..=row.last).contains(&port)
        })
    };
    for port in [2379, 2380] {
        for row in on(port) {
            assert_eq!(
                (row.from, row.to),
                (&[Party::ControlPlane][..], Party::ControlPlane)
            );
        }
        assert_eq!(on(port).count(), 1);
    }
    for row in LOOPBACK {
        for open in on(row.port) {
            assert_eq!((open.from, open.to), (&[Party::Node][..], Party::Node));
        }
    }
}

#[test]
fn from_outside_only_what_the_operator_names() {
    let outside = |party: &Party| match party {
        Party::ApiClients | Party::Operators | Party::NodePortClients | Party::Anywhere => true,
        Party::Balancer | Party::ControlPlane | Party::Worker | Party::Node => false,
    };
    let open: Vec<(&str, Party)> = OPENINGS
        .iter()
        .filter(|row| row.from.iter().any(outside))
        .map(|row| (row.name, row.to))
        .collect();
    assert_eq!(
        open,
        [
            ("endpoint", Party::Balancer),
            ("shared-address", Party::ControlPlane),
            ("shared-address-balancer", Party::ControlPlane),
            ("ssh", Party::Node),
            ("node-ports-tcp", Party::Worker),
            ("node-ports-udp", Party::Worker),
        ]
    );
}

#[test]
fn hosts_need_the_ports_of_what_runs_on_them() {
    let ports = |role| -> Vec<u16> { needed(role).into_iter().map(|(port, _)| port).collect() };
    assert_eq!(
        ports(Role::ControlPlane),
        [2379, 2380, 2381, 6443, 10248, 10250, 10257, 10259]
    );
    assert_eq!(ports(Role::Worker), [10248, 10250]);
    assert_eq!(ports(Role::Balancer), [0; 0]);
}
