//! One run of the monitor, which a timer starts every minute. Start at [`run_monitor`]. `quorate-plan` has the verdict, and decides who sends what.

mod call;
pub(crate) mod forward;
mod lease;
mod observe;

use std::{collections::BTreeMap, time::Duration};

use quorate_plan::{
    NodeName, Observation,
    alerts::{Due, Message, Record},
    assessment::{Summary, Watch},
    observation::{EndpointName, Receiver, TrialResult},
    spec::monitoring::AlertUrls,
};

use crate::{
    error::ActionError,
    facts::monitor::{
        self, CONFIG, Config, STATE, State, TEST_REQUEST, TEST_RESULT, TEXTFILE, URLS,
    },
    fence::Fences,
    system::{durable, paths::Paths, shown, textfile},
    utc,
};

/// An operator who relays requests is not connected between them, but takes the lock again for each.
const RELAYS_WITHIN: Duration = Duration::from_secs(120);

/// Judges the control plane, and tells node_exporter, the other nodes and the operator's URLs. `say` gets lines for the journal.
///
/// # Errors
/// If a file cannot be read or written. A full disk stops no message.
pub async fn run_monitor(paths: &Paths, say: &dyn Fn(String)) -> Result<(), ActionError> {
    let Some(config) = monitor::read::<Config>(&paths.state(CONFIG))? else {
        return Err(ActionError::new(
            "the monitor has no settings on this host",
            "run `quorate apply`",
        ));
    };
    // The copy in memory is the newer one if the disk is full.
    let kept = [paths.run(STATE), paths.state(STATE)]
        .map(|file| monitor::read::<State>(&file).ok().flatten());
    let mut state = kept
        .into_iter()
        .flatten()
        .max_by_key(|state| state.memory.at_s)
        .unwrap_or_default();
    let is_test = paths.run(TEST_REQUEST).exists();
    let (node, endpoint) = (&config.node.name, observe::endpoint(paths));
    let seen = Box::pin(observe::look(
        paths,
        &config,
        endpoint.clone(),
        &mut state.voters,
    ))
    .await;
    let client = observe::api(paths, &config.node, &state.voters, &seen);
    let leases = async { lease::read(client.as_ref()?).await.ok() };
    let (leases, dns) = tokio::join!(Box::pin(leases), Box::pin(observe::dns(client.as_ref())));
    let (leases, now_s) = (leases.unwrap_or_default(), utc::now());

    let endpoint = endpoint.unwrap_or(EndpointName {
        host: String::new(),
        port: 0,
    });
    let watch = Watch::new(&config.cluster, node, endpoint, &state.voters, &seen);
    if watch.is_removed() {
        say("this node is no member of etcd, so it reports nothing".to_owned());
        return Ok(textfile::remove(paths, TEXTFILE)?);
    }
    let mut own = Record {
        at_s: now_s,
        findings: watch.findings(),
        is_in_operation: Fences::new(paths).is_in_use(RELAYS_WITHIN),
        delivered: None,
        failed_at_s: state.memory.failed_at_s,
    };
    let mut recent = leases.clone();
    recent.retain(|other, one| watch.trusts(other, one.at_s.abs_diff(now_s)));
    recent.insert(node.clone(), own.clone());
    let findings: BTreeMap<NodeName, _> = recent
        .iter()
        .map(|(node, one)| (node.clone(), one.findings.clone()))
        .collect();
    let summary = watch.summary(&findings, &dns);
    // A test is not one of the runs that confirm a verdict.
    let mut memory = state.memory.clone();
    let due = memory.advance(
        node,
        &summary,
        &recent,
        leases.values().filter_map(|one| one.delivered),
        now_s,
    );
    if !is_test {
        state.memory = memory;
    }

    let results = Box::pin(call_urls(paths, &config, &summary, due, is_test)).await?;
    take_in(&mut state, &summary, &results, is_test, say);
    (own.delivered, own.failed_at_s) = (state.memory.delivered, state.memory.failed_at_s);
    if let Some(client) = &client
        && let Err(error) = Box::pin(lease::write(client, node, summary.verdict, &own)).await
    {
        say(format!(
            "the Lease was not written: {}",
            shown::line(&shown::chain(&error))
        ));
    }
    if let Some(first) = summary.problems.first() {
        say(shown::line(&format!(
            "{}: {}: {}",
            summary.verdict.code(),
            first.on,
            first.what
        )));
    }
    durable::private_folder(&paths.run(""))?;
    if is_test {
        durable::write_json(&paths.run(TEST_RESULT), &results)?;
        durable::remove(&paths.run(TEST_REQUEST))?;
    }
    durable::write_json(&paths.run(STATE), &state)?;
    let stored = durable::write_json(&paths.state(STATE), &state);
    textfile::write(
        paths,
        TEXTFILE,
        &metrics(&config, &summary, &seen, due, &state),
    )?;
    Ok(stored?)
}

/// The result for each URL that the host has.
async fn call_urls(
    paths: &Paths,
    config: &Config,
    summary: &Summary,
    due: Due,
    is_test: bool,
) -> Result<BTreeMap<Receiver, TrialResult>, ActionError> {
    let Config {
        cluster,
        node,
        settings,
        ..
    } = config;
    let Some(digest) = &settings.urls else {
        return Ok(BTreeMap::new());
    };
    let Some(AlertUrls { heartbeat, webhook }) = monitor::urls(&paths.state(URLS), digest)? else {
        let lost = TrialResult::Failed(
            "the file with its URL is lost, and `quorate apply` restores it".to_owned(),
        );
        return Ok([(Receiver::Webhook, lost)].into());
    };
    let caller = call::Caller::new(settings.proxy.as_ref());
    let message = Message {
        cluster,
        node: &node.name,
        summary,
        is_test,
        at_s: utc::now(),
    };
    let call = async |receiver, url: Option<String>, is_due: bool, body| {
        let url = url?;
        let result = match is_due {
            true => caller.call(&url, body).await.into(),
            false if summary.verdict.survives() => {
                TrialResult::NotChecked("no scheduled backup is recent".to_owned())
            }
            false => TrialResult::NotChecked(format!("the verdict is {}", summary.verdict.code())),
        };
        Some((receiver, result))
    };
    let results = tokio::join!(
        call(Receiver::Heartbeat, heartbeat, due.heartbeat, None),
        call(
            Receiver::Webhook,
            webhook,
            due.message || is_test,
            Some(message.body(settings.format))
        ),
    );
    Ok(results.0.into_iter().chain(results.1).collect())
}

fn take_in(
    state: &mut State,
    summary: &Summary,
    results: &BTreeMap<Receiver, TrialResult>,
    is_test: bool,
    say: &dyn Fn(String),
) {
    state
        .failures
        .retain(|receiver, _| results.contains_key(receiver));
    for (receiver, result) in results {
        let has_arrived = match result {
            TrialResult::NotChecked(_) => continue,
            TrialResult::Passed => {
                state.failures.remove(receiver);
                true
            }
            TrialResult::Failed(why) => {
                say(format!("the call of the {receiver} has failed: {why}"));
                state.failures.insert(*receiver, why.clone());
                false
            }
        };
        match receiver {
            Receiver::Webhook if is_test => {
                state.memory.failed_at_s = (!has_arrived).then(utc::now)
            }
            Receiver::Webhook => state.memory.sent(summary, has_arrived),
            Receiver::Heartbeat => {}
        }
    }
}

fn metrics(
    config: &Config,
    summary: &Summary,
    seen: &Observation,
    due: Due,
    state: &State,
) -> String {
    let mut metrics = summary.metrics(&config.cluster, seen, utc::now());
    metrics.gauge(
        "alerts_delayed",
        "Whether an operation of Quorate explains the verdict.",
        Some(u8::from(due.is_delayed)),
    );
    metrics.gauge(
        "delivery_failed",
        "Whether the last call of the heartbeat or the webhook has failed.",
        Some(u8::from(!state.failures.is_empty())),
    );
    metrics.text
}
