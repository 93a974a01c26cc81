//! Encryption keys change and CAs are re-signed, with kills and lost nodes. After every effect, each API server that serves has to be able to read
//! every stored Secret: `World::unreadable_secrets` is among the invariants.

use quorate_plan::{
    Goal, HostState, Intent, Missing, Refusal, Request, Seen,
    assessment::{Health, assess},
    backup::BackupDescription,
    control_plane::{certificates::RENEWABLE, encryption::Pass, restore::Restore},
    derived::encryption::State,
    plan,
    protocol::event::Verdict,
    step::Ensure,
};
use quorate_testkit::{
    World,
    drive::{Run, apply},
    fixture::{Cluster, node, operator},
    memory::{Fault, Script, Shared},
};

const NODES: [&str; 3] = ["cp-1", "cp-2", "cp-3"];

/// A cluster, and the number of the next operator.
#[derive(Clone)]
struct Case {
    world: World,
    intent: Intent,
    operators: u32,
}

impl Case {
    async fn new(encrypts: bool) -> Self {
        let cluster = Cluster {
            workers: 1,
            ..Cluster::default()
        };
        let mut case = Self {
            world: World::new(&cluster.spec()),
            intent: cluster.intent(),
            operators: 0,
        };
        case.intent.spec.settings.encrypts = encrypts;
        case.complete(Goal::Converge).await;
        case
    }

    async fn run(&mut self, goal: Goal, script: Script) -> Run {
        let shared = Shared::new(self.world.clone());
        let intent = Intent {
            goal,
            ..self.intent.clone()
        };
        self.operators += 1;
        let run = apply(&shared, &intent, operator(self.operators), script).await;
        shared.rest().await;
        assert_eq!(shared.violations(), [""; 0], "{:#?}", shared.log());
        self.world = shared.world();
        assert_eq!(self.world.unreadable_secrets(), [""; 0]);
        run
    }

    async fn complete(&mut self, goal: Goal) {
        let mut run = self.run(goal.clone(), Script::none()).await;
        if run.verdict == Some(Verdict::More) {
            run = self.run(goal, Script::none()).await;
        }
        assert_eq!(run.verdict, Some(Verdict::Done), "{}", run.text());
    }

    fn state(&self) -> State {
        State::of(&self.intent.spec, &self.world.observe(&self.intent)).unwrap()
    }

    fn encrypt(&self, time: &str) -> Goal {
        Goal::encrypt(
            time,
            false,
            &self.intent.spec,
            &self.world.observe(&self.intent),
        )
    }

    /// Finishes a change that has begun.
    async fn finish(&mut self) {
        if let State::Unfinished(_) = self.state() {
            self.complete(self.encrypt("unused")).await;
        }
    }

    fn assert_healthy(&self) {
        let judged = assess(&self.intent, &self.world.observe(&self.intent));
        assert_eq!(judged.health, Health::Healthy, "{judged:?}");
    }

    fn assert_only(&self, key: &str) {
        assert_eq!(self.state(), State::On(key.to_owned()));
        let serving = self
            .world
            .clusters
            .values()
            .filter(|one| one.leader.is_some());
        let stored = Vec::from_iter(serving.flat_map(|one| &one.kube.stored_keys));
        assert!(
            matches!(stored[..], [only] if only.contains(key)),
            "{stored:?}"
        );
    }

    fn lose(&mut self, name: &str) {
        self.world.lose_disk(&node(name));
        self.world.settle();
        if self
            .world
            .machines
            .values()
            .all(|one| one.disk.etcd.is_none())
        {
            // No invariant promises anything about its data any more.
            self.world
                .clusters
                .values_mut()
                .for_each(|one| one.served = false);
        }
    }

    async fn replace(&mut self, name: &str) {
        self.lose(name);
        let goal = Goal::replace(
            &self.intent,
            node(name),
            None,
            &self.world.observe(&self.intent),
        );
        self.complete(goal.unwrap()).await;
    }

    fn restore(&self, backup: &BackupDescription) -> Goal {
        let seen = self.world.observe(&self.intent);
        Goal::Restore {
            restore: Box::new(Restore::new(
                &self.intent,
                &seen,
                backup,
                self.world.now_ms / 1000,
            )),
            backup: Box::new(backup.clone()),
        }
    }

    fn give_cas(&mut self, days: i64) {
        let at_s = (self.world.now_ms / 1000).cast_signed() + days * 86_400;
        for name in NODES.into_iter().chain(["w-1"]) {
            let cas = RENEWABLE
                .iter()
                .filter(|(_, ca)| name != "w-1" || ca.name == "kubernetes");
            let cas = cas.map(|(_, ca)| (ca.certificate.to_owned(), at_s));
            self.world.machine_mut(&node(name)).disk.pki.ca_not_after = cas.collect();
        }
    }
}

fn renew_cas() -> Goal {
    Goal::RenewCertificates {
        nodes: [].into(),
        within_days: 90,
        signed: [].into(),
        cas: true,
    }
}

/// The clusters after a kill at each effect of an operation.
async fn killed_everywhere(start: &Case, goal: &Goal) -> Vec<Case> {
    let mut all = Vec::new();
    for effect in 1.. {
        let mut case = start.clone();
        let fault = if effect % 2 == 0 {
            Fault::KillAfter
        } else {
            Fault::KillDuring
        };
        if case
            .run(goal.clone(), Script::at(effect, fault))
            .await
            .verdict
            .is_some()
        {
            break;
        }
        all.push(case);
    }
    assert!(all.len() > 12, "only {} effects", all.len());
    all
}

/// Words of an effect in each pass.
const PASSES: [&str; 6] = [
    "cp-1: the API server decrypts",
    "cp-2: the API server decrypts",
    "cp-2: the API server encrypts",
    "etcd shows",
    "cp-2: the API server has no other",
    "cp-2: etcd's database",
];

#[tokio::test(start_paused = true)]
async fn a_change_continues_with_its_key_after_a_kill_at_any_effect() {
    for rotates in [false, true] {
        let start = Case::new(rotates).await;
        for mut case in killed_everywhere(&start, &start.encrypt("1")).await {
            if case.state() != State::On("quorate-1".into()) {
                case.complete(case.encrypt("2")).await;
            }
            case.assert_only("quorate-1");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_can_be_replaced_in_every_pass() {
    for rotates in [false, true] {
        let start = Case::new(rotates).await;
        for words in PASSES {
            let mut killed = start.clone();
            let script = Script::on(words, Fault::KillAfter);
            assert_eq!(
                killed.run(start.encrypt("1"), script).await.verdict,
                None,
                "{words}"
            );
            for lost in NODES {
                let mut case = killed.clone();
                case.replace(lost).await;
                case.complete(case.encrypt("1")).await;
                case.assert_only("quorate-1");
                case.assert_healthy();
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_pass_begins_while_a_node_is_away() {
    let mut case = Case::new(true).await;
    let goal = case.encrypt("1");
    case.world.machine_mut(&node("cp-3")).unreachable = true;
    let run = case.run(goal, Script::none()).await;
    assert!(
        run.effects == 0 && run.verdict != Some(Verdict::Done),
        "{}",
        run.text()
    );
}

#[tokio::test(start_paused = true)]
async fn a_host_refuses_a_pass_that_another_one_is_not_ready_for() {
    let mut case = Case::new(true).await;
    let goal = case.encrypt("1");
    let run = case
        .run(
            goal,
            Script::on("cp-2: the API server decrypts", Fault::KillAfter),
        )
        .await;
    let (stage, writes) = (run.approved.stages.iter())
        .flat_map(|stage| stage.steps.iter().map(move |step| (stage, &step.ensure)))
        .find_map(|(stage, ensure)| match ensure {
            Ensure::Host(own @ HostState::EncryptionPass(pass)) if pass.pass == Pass::Writes => {
                Some((stage, own))
            }
            _ => None,
        })
        .unwrap();
    let (seen, fencing) = (
        case.world.observe(&case.intent),
        case.world.fencing(&node("cp-1")),
    );
    let request = Request {
        fence: fencing.highest,
        ensure: writes.clone(),
        change: stage.change.clone(),
        sealed: Vec::new(),
        receipt: None,
        accepted: [].into(),
        peer_observations: Default::default(),
    };
    let refusal = quorate_plan::admit(request, &fencing, &seen).unwrap_err();
    assert!(
        matches!(&refusal, Refusal::EncryptionDiffers { node, .. } if node.as_str() == "cp-3"),
        "{refusal}"
    );
}

#[tokio::test(start_paused = true)]
async fn every_backup_restores_onto_old_and_new_hosts() {
    let mut last = Case::new(false).await;
    let mut backups = vec![last.world.take_backup(&node("cp-1"))];
    for time in ["1", "2"] {
        for words in &PASSES[1..] {
            last.run(last.encrypt(time), Script::on(words, Fault::KillAfter))
                .await;
            backups.push(last.world.take_backup(&node("cp-3")));
        }
        last.finish().await;
    }
    for backup in &backups {
        for lost in [&NODES[..0], &NODES[..1], &NODES] {
            let mut case = last.clone();
            lost.iter().for_each(|name| case.lose(name));
            case.complete(case.restore(backup)).await;
            case.finish().await;
            case.assert_healthy();
            if lost.len() < NODES.len() {
                case.assert_only("quorate-2");
            }
        }
    }

    // Hosts that were rebuilt from the unencrypted backup get the keys of a later one.
    NODES.iter().for_each(|name| last.lose(name));
    last.complete(last.restore(&backups[0])).await;
    assert_eq!(last.state(), State::Off);
    last.complete(last.restore(backups.last().unwrap())).await;
    last.finish().await;
    last.assert_only("quorate-2");
}

#[tokio::test(start_paused = true)]
async fn a_restore_with_other_keys_continues_after_a_kill_at_any_effect() {
    let mut start = Case::new(true).await;
    let backup = start.world.take_backup(&node("cp-1"));
    start.complete(start.encrypt("1")).await;
    start.lose("cp-1");
    let goal = start.restore(&backup);
    for mut case in killed_everywhere(&start, &goal).await {
        case.complete(goal.clone()).await;
        case.finish().await;
        case.assert_only("quorate-1");
    }
}

#[tokio::test(start_paused = true)]
async fn cas_are_renewed_after_a_kill_at_any_effect() {
    for days in [20, -1] {
        let mut start = Case::new(false).await;
        start.give_cas(days);
        for mut case in killed_everywhere(&start, &renew_cas()).await {
            case.complete(renew_cas()).await;
            assert!(
                case.run(renew_cas(), Script::none())
                    .await
                    .approved
                    .is_empty()
            );
            let mut machines = case.world.machines.values();
            assert!(machines.all(|one| one.disk.maintenance.unloaded.is_empty()));
        }
    }
}

/// A run only takes the steps that were approved, so they have to be in its first plan.
#[tokio::test(start_paused = true)]
async fn workers_are_planned_while_expired_cas_keep_the_api_down() {
    let mut case = Case::new(false).await;
    case.give_cas(-1);
    case.intent.goal = renew_cas();
    let mut seen = case.world.observe(&case.intent);
    for api in seen.api.values_mut() {
        *api = Seen::Unknown(Missing::no_answer("the API server", "connection refused"));
    }
    let planning = plan(&case.intent, &seen);
    assert_eq!(planning.refused, []);
    let mut steps = planning.plan.stages.iter().flat_map(|stage| &stage.steps);
    assert!(steps.any(|step| {
        matches!(&step.ensure, Ensure::Host(HostState::CasLoaded(loaded)) if loaded.node.name == node("w-1"))
    }));
}

#[tokio::test(start_paused = true)]
async fn a_node_can_be_replaced_while_cas_are_renewed() {
    let mut start = Case::new(false).await;
    start.give_cas(200);
    for words in [
        "cp-1: the CAs",
        "cp-2: certificates",
        "cp-2: components",
        "cluster-info",
    ] {
        let mut case = start.clone();
        assert_eq!(
            case.run(renew_cas(), Script::on(words, Fault::KillAfter))
                .await
                .verdict,
            None,
            "{words}"
        );
        case.replace("cp-3").await;
        case.complete(renew_cas()).await;
        case.assert_healthy();
    }
}
