//! The independent check of plans: correct plans pass, and each kind of error is found.

use std::collections::BTreeSet;

use quorate_plan::{
    Change, Ensure, HostState, InfraState, Observation, Place, Plan, Reason, SecretTransfer, Stage,
    Step,
    kubeadm::{ClusterSettings, Peer},
    observation::{Bootstrap, Cgroup, EndpointName, MachineKind},
    plan::lint::lint,
    state,
};

use crate::seeing::{id, node, peer, seen};

fn settings() -> ClusterSettings {
    ClusterSettings {
        timers: Default::default(),
        by_hand: Default::default(),
        without_kube_proxy: false,
        fixed_conntrack_limit: false,
        proxy_mode: None,
        extra: Default::default(),
        cluster: "demo".parse().expect("a name"),
        kubernetes: "1.35.4".into(),
        endpoint: EndpointName {
            host: "api.demo.internal".into(),
            port: 6443,
        },
        sans: BTreeSet::new(),
        pods: "10.244.0.0/16".into(),
        services: "10.96.0.0/12".into(),
        images: [].into(),
        kind: MachineKind {
            cgroup: Cgroup::V2,
            oom_score_adjustable: true,
            swap: false,
            shared_disk: false,
        },
        adopted: None,
    }
}

fn step(on: &str, ensure: HostState) -> Step {
    Step {
        on: Place::Host(node(on)),
        ensure: Ensure::Host(ensure),
        secret_transfer: None,
        because: Reason::Joins,
    }
}

fn stage(change: Option<Change>, steps: impl Into<Vec<Step>>) -> Stage {
    Stage {
        title: "a stage".into(),
        change,
        steps: steps.into(),
    }
}

fn add(name: &str) -> Option<Change> {
    Some(Change::AddVoter { node: node(name) })
}

fn bootstrap(names: &str) -> Option<Change> {
    Some(Change::Bootstrap {
        nodes: names.split(' ').map(node).collect(),
    })
}

fn learner(name: &str) -> Step {
    step(
        "a",
        HostState::Learner(state::Learner {
            joining_node: peer(name),
        }),
    )
}

fn voter(name: &str) -> Step {
    step(
        "a",
        HostState::Voter(state::Voter {
            joining_node: peer(name),
        }),
    )
}

fn serving(name: &str) -> Step {
    step(
        name,
        HostState::Serving(state::Serving { node: peer(name) }),
    )
}

fn backend(name: &str) -> Step {
    step(
        "f",
        HostState::Backend(state::Backend {
            backend: peer(name),
            address: (peer(name).address, 6443).into(),
        }),
    )
}

fn etcd(name: &str, initial_members: &str) -> Step {
    let initial_members: BTreeSet<Peer> = initial_members.split_whitespace().map(peer).collect();
    step(
        name,
        HostState::EtcdMember(state::EtcdMember {
            settings: settings(),
            node: peer(name),
            initial_members,
        }),
    )
}

fn authority(on: &str, of: Option<&str>) -> Step {
    step(
        on,
        HostState::Authority(state::Authority {
            bootstrap: Some(Bootstrap {
                nodes: [node("a"), node("b")].into(),
                done: false,
                restarts: 0,
            }),
            of: of.map(node),
        }),
    )
}

#[track_caller]
fn check(there: &str, stages: impl Into<Vec<Stage>>, expected: &[&str]) {
    let plan = Plan {
        stages: stages.into(),
    };
    let found: Vec<String> = lint(&plan, &seen(there))
        .iter()
        .map(ToString::to_string)
        .collect();
    assert_eq!(found, expected);
}

fn joins(name: &str) -> Vec<Stage> {
    vec![
        stage(add(name), [learner(name)]),
        stage(add(name), [etcd(name, "")]),
        stage(add(name), [voter(name)]),
        stage(None, [serving(name)]),
        stage(None, [backend(name)]),
    ]
}

/// Both nodes join, and then get traffic.
fn one_to_three() -> Vec<Stage> {
    let traffic = [stage(None, [backend("b"), backend("c")])];
    [&joins("b")[..4], &joins("c")[..4], &traffic[..]].concat()
}

#[test]
fn good_plans_pass() {
    check("a+ b. c.", one_to_three(), &[]);
    // The rest of a plan that was interrupted after the learner was added, started or promoted.
    check("a+ c+ b+learner", joins("b")[1..].to_vec(), &[]);
    check("a+ c+ b+learner", joins("b")[2..].to_vec(), &[]);
    check("a+ b+", joins("b")[3..].to_vec(), &[]);
    check("a+ b+", joins("b")[4..].to_vec(), &[]);
    check(
        "a. b.",
        [
            stage(bootstrap("a b"), [authority("a", None)]),
            stage(bootstrap("a b"), [authority("b", Some("a"))]),
            stage(
                bootstrap("a b"),
                [
                    etcd("a", "a b"),
                    etcd("b", "a b"),
                    serving("a"),
                    serving("b"),
                ],
            ),
            stage(None, [backend("a"), backend("b")]),
        ],
        &[],
    );
    assert_eq!(lint(&Plan::default(), &Observation::default()), []);
}

#[test]
fn traffic_before_serving() {
    let mut reordered = joins("b");
    reordered.swap(3, 4);
    check(
        "a+ c+ b.",
        reordered,
        &["stage 4: traffic for b before it serves"],
    );
    // Steps in the same stage run in parallel, not one after the other.
    check(
        "a+ b+learner",
        [stage(None, [serving("b"), backend("b")])],
        &["stage 1: traffic for b before it serves"],
    );
    check(
        "a? b- c-",
        [stage(None, [backend("a")])],
        &["stage 1: traffic for a before it serves"],
    );
}

fn target(name: &str) -> Step {
    Step {
        on: Place::Operator,
        ensure: Ensure::Infra(InfraState::Target {
            node: node(name),
            instance: "i-1".into(),
        }),
        secret_transfer: None,
        because: Reason::Ready,
    }
}

#[test]
fn waits_at_two_voters() {
    let finding =
        |at: usize, step: &Step| format!("stage {at}: waits at two voters until `{}`", step.ensure);
    let shares = HostState::SharedAddress(state::SharedAddress {
        node: peer("b"),
        address: peer("f").address,
        port: 6443,
        peers: [peer("a")].into(),
    });
    for wait in [backend("b"), target("b"), step("b", shares)] {
        let waits = || vec![stage(None, [wait.clone()])];
        let mut between = one_to_three();
        between.splice(4..4, waits());
        check("a+ b. c.", between.clone(), &[&finding(5, &wait)]);
        // The first voter comes from the same plan.
        let bootstraps = vec![stage(bootstrap("a"), [etcd("a", "a"), serving("a")])];
        let new_cluster = [bootstraps.clone(), between].concat();
        check("a. b. c.", new_cluster, &[&finding(6, &wait)]);
        check("a. b. c.", [bootstraps, one_to_three()].concat(), &[]);
        // A run that finds two voters.
        let resumed = [waits(), joins("c")].concat();
        check("a+ b+ c.", resumed, &[&finding(1, &wait)]);
        // A dead member is replaced.
        let dead = vec![stage(remove("c", Some("d")), [gone("b", "c")])];
        let late = [dead.clone(), waits(), joins("d")].concat();
        check("a+ b+ c- d.", late, &[&finding(2, &wait)]);
        check("a+ b+ c- d.", [waits(), dead, joins("d")].concat(), &[]);
    }
    // Nothing else may come between two joins either.
    let other = step("a", HostState::TokensDeleted(state::TokensDeleted {}));
    let mut between = one_to_three();
    between.insert(4, stage(None, [other.clone()]));
    check("a+ b. c.", between, &[&finding(5, &other)]);
    // On the way to one voter, the second node is drained before the first one leaves.
    let drain = step("f", state::BackendRemoved { backend: node("a") }.into());
    let drains = || vec![stage(None, [drain.clone()])];
    let late = [leaves("c", Some("a")), drains(), leaves("a", None)].concat();
    check("a+ b+ c+", late, &[&finding(6, &drain)]);
    check("a+ b+", [drains(), leaves("a", None)].concat(), &[]);
}

#[test]
fn learners_that_stay() {
    let mut left = joins("b");
    left.remove(2);
    check("a+ b.", left, &["stage 4: ends with b as a learner"]);
    let mut two = joins("b");
    two.splice(1..1, [stage(add("c"), [learner("c")])]);
    check(
        "a+ d+ b. c.",
        two,
        &[
            "stage 2: begins `add voter c` while b is still a learner",
            "stage 2: learner for c while b is one",
            "stage 3: begins `add voter b` while c is still a learner",
        ],
    );
    check(
        "a+ c+ b.",
        [stage(add("b"), [learner("b"), voter("b"), learner("b")])],
        &["stage 1: ends with b as a learner"],
    );
}

#[test]
fn changes_outside_their_stage() {
    check(
        "a+ c+ b.",
        [stage(None, [learner("b")]), stage(None, [voter("b")])],
        &[
            "stage 1: learner for b outside its change",
            "stage 2: promotion of b outside its change",
        ],
    );
    check(
        "a+ b. c.",
        [stage(add("c"), [etcd("b", "")])],
        &["stage 1: etcd of b outside a change that is about it"],
    );
    check(
        "a. b. c.",
        [stage(bootstrap("a b"), [etcd("a", "a b c")])],
        &["stage 1: etcd of a outside a change that is about it"],
    );
    check(
        "a+ b.",
        [stage(None, [authority("b", None)])],
        &["stage 1: new certificate authorities on b outside a bootstrap"],
    );
}

#[test]
fn bootstrap_beside_a_cluster() {
    check(
        "a. b. c+",
        [stage(
            bootstrap("a b"),
            [etcd("a", "a b"), etcd("b", "a b")],
        )],
        &["stage 1: bootstraps a cluster beside the running one"],
    );
    // The running member belongs to the same bootstrap, which is half done.
    check("a+ b-", [stage(bootstrap("a b"), [etcd("b", "a b")])], &[]);
}

#[test]
fn steps_in_impossible_places() {
    let machine = Step {
        on: Place::Host(node("a")),
        ensure: Ensure::Infra(InfraState::Machine {
            node: node("a"),
            address: peer("a").address,
        }),
        secret_transfer: None,
        because: Reason::Wanted,
    };
    check(
        "a.",
        [stage(None, [machine])],
        &["stage 1: machine made on a"],
    );
    let nowhere = Step {
        on: Place::Operator,
        ..serving("a")
    };
    check(
        "a.",
        [stage(None, [nowhere])],
        &["stage 1: `etcd and apiserver serve: own /readyz is ok` is not on a host"],
    );
    let to_itself = Step {
        secret_transfer: Some(SecretTransfer::CaSet { from: node("b") }),
        ..authority("b", Some("a"))
    };
    check(
        "a. b.",
        [stage(bootstrap("a b"), [to_itself])],
        &["stage 1: b transfers secrets to itself"],
    );
    check("a.", [stage(None, [])], &["stage 1: has no step"]);
}

fn remove(name: &str, next: Option<&str>) -> Option<Change> {
    Some(Change::RemoveMember {
        id: id(name),
        next: next.map(node),
    })
}

fn moved(name: &str) -> Step {
    step(
        name,
        HostState::LeaderMoved(state::LeaderMoved {
            member: id(name),
            to: [peer("b")].into(),
        }),
    )
}

fn ended(name: &str) -> Step {
    step(
        name,
        HostState::ControlPlaneStopped(state::ControlPlaneStopped { member: id(name) }),
    )
}

fn gone(on: &str, name: &str) -> Step {
    step(
        on,
        HostState::MemberRemoved(state::MemberRemoved {
            member: id(name),
            peer_urls: BTreeSet::new(),
        }),
    )
}

fn node_deleted(name: &str) -> Step {
    step(
        "b",
        HostState::NodeDeleted(state::NodeDeleted { node: node(name) }),
    )
}

fn reset(name: &str) -> Step {
    step(name, HostState::Reset(state::Reset { node: peer(name) }))
}

fn leaves(name: &str, next: Option<&str>) -> Vec<Stage> {
    vec![
        stage(remove(name, next), [moved(name)]),
        stage(remove(name, next), [ended(name)]),
        stage(remove(name, next), [gone("b", name)]),
        stage(None, [node_deleted(name)]),
        stage(None, [reset(name)]),
    ]
}

#[test]
fn good_ways_out_pass() {
    check("a+ b+ c+ d+", leaves("d", None), &[]);
    check("a+ b+ c+ d+", leaves("a", None), &[]);
    check(
        "a+ b+ c+ d+ e+",
        [leaves("e", None), leaves("d", None)].concat(),
        &[],
    );
    check("a+ b+ c+ d.", [joins("d"), leaves("a", None)].concat(), &[]);
    check(
        "a+ b+ c+",
        [leaves("c", Some("a")), leaves("a", None)].concat(),
        &[],
    );
    let dead = vec![stage(remove("c", Some("d")), [gone("b", "c")])];
    check("a+ b+ c- d.", [dead, joins("d")].concat(), &[]);
    // The same host joins again after a reset.
    check(
        "a+ b+ c+",
        [leaves("c", Some("c")), rejoins("c")].concat(),
        &[],
    );
    // The rest of a plan that was interrupted.
    check("a+ b+ c+", leaves("d", None)[3..].to_vec(), &[]);
    // The rollback of a join, which leaves two voters as before.
    check(
        "a+ b+ c-learner",
        [stage(remove("c", None), [gone("b", "c")])],
        &[],
    );
}

/// Like [`joins`], but the host's manifests are compared again.
fn rejoins(name: &str) -> Vec<Stage> {
    let rendered = HostState::ManifestsRendered(state::ManifestsRendered {
        settings: settings(),
        node: peer(name),
    });
    [vec![stage(None, [step(name, rendered)])], joins(name)].concat()
}

#[test]
fn ways_out_in_the_wrong_order() {
    let without = |at: usize, name: &str| {
        let mut stages = leaves(name, None);
        stages.remove(at);
        stages
    };
    check("a+ b+ c+ d+", without(0, "d"), &[]);
    check(
        "a+ b+ c+ d+",
        without(0, "a"),
        &["stage 2: removes a1 while it leads"],
    );
    check(
        "a+ b+ c+ d+",
        without(2, "d"),
        &[
            "stage 3: node d is deleted before its member is removed",
            "stage 4: d is reset before its member is removed",
            "stage 4: ends with member d1 partly removed",
        ],
    );
    let mut own = leaves("d", None);
    own[2] = stage(remove("d", None), [gone("d", "d")]);
    check("a+ b+ c+ d+", own, &["stage 3: d removes itself"]);
    let mut outside = leaves("d", None);
    for stage in &mut outside {
        stage.change = None;
    }
    check(
        "a+ b+ c+ d+",
        outside,
        &[
            "stage 1: leadership of d1 moves outside its removal",
            "stage 2: control plane of d ends outside its removal",
            "stage 3: removal of d1 outside its change",
        ],
    );
    let first = vec![stage(remove("c", Some("d")), [gone("b", "c")])];
    check(
        "a+ b+ c+ d.",
        [first, joins("d")].concat(),
        &["stage 1: removes the healthy member c1 before its replacement joins"],
    );
}

#[test]
fn voters_that_are_left() {
    check(
        "a+ b+ c-",
        [stage(remove("c", None), [gone("b", "c")])],
        &[
            "stage 1: ends with two voters",
            "stage 1: ends with 2 voters, an even number",
        ],
    );
    check(
        "a+ b+ c- d. e.",
        [
            vec![stage(remove("c", Some("e")), [gone("b", "c")])],
            joins("d"),
        ]
        .concat(),
        &["stage 2: leaves two voters and continues with `add voter d`"],
    );
    check(
        "a+ b+ c+ d+ e+",
        leaves("e", None),
        &["stage 5: ends with 4 voters, an even number"],
    );
    check(
        "a+ b+ c+ d- e-",
        [stage(remove("d", None), [gone("b", "d"), gone("b", "e")])],
        &[
            "stage 1: removes more than one member",
            "stage 1: removal of e1 outside its change",
        ],
    );
    let mut between = leaves("e", None);
    between.splice(1..1, leaves("d", None));
    check(
        "a+ b+ c+ d+ e+",
        between,
        &["stage 2: begins `remove member d1` while member e1 is being removed"],
    );
}

#[test]
fn joining_nodes_that_were_not_compared() {
    let mut there = seen("a+ c+ b.");
    let Some(quorate_plan::Seen::Known { value, .. }) = there.hosts.get_mut(&node("b")) else {
        panic!("b answers")
    };
    value.rendered = quorate_plan::Seen::now(None);
    let found: Vec<String> = lint(&Plan { stages: joins("b") }, &there)
        .iter()
        .map(ToString::to_string)
        .collect();
    assert_eq!(
        found,
        ["stage 1: learner for b before it was compared with the control-plane nodes"]
    );
    assert_eq!(
        lint(
            &Plan {
                stages: rejoins("b")
            },
            &there
        ),
        []
    );
}
