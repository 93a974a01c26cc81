//! Gives the components of this host new timers, arguments and files, and puts the previous ones back if a component does not become healthy.

mod edit;
mod etcd;
mod kubelet;

use std::collections::BTreeMap;

use quorate_plan::{
    Permit,
    control_plane::{
        inheritance::{KUBELET, KUBELET_CONFIGURATION},
        pods::{API_SERVER, STATIC_PODS},
        settings::Settings,
    },
    kubeadm::Peer,
    state,
};
use serde_json::{Value, json};

use super::{
    Act, Work, config_map, own_api,
    previous::{self, Previous, file_of},
    required, serving_certificate, static_pods,
    upgrade::configuration,
};
use crate::{
    error::ActionError,
    facts::{self, CONTAINERD, maintenance::Cause},
    kubernetes::{kubeadm::Kubeadm, manifest, settings, yaml},
    system::{
        durable::{self, FileError},
        shown,
    },
};

/// By component: its manifest, or the files with the kubelet's arguments and configuration.
type Texts = BTreeMap<String, String>;

impl Act for state::Tuned {
    async fn act(&self, work: &Work<'_>, permit: Option<Permit>) -> Result<(), ActionError> {
        if self.votes {
            required(self, permit)?;
        }
        roll_back_interrupted(work).await?;
        let applied = settings::applied(work.paths)?;
        // Each part needs the other one healthy: the kubelet replaces the pods, and reports to the API server.
        if let Some(new) = self.settings.0.get(KUBELET) {
            let old = applied.of(KUBELET);
            let texts = kubelet::edited(work, old, new)?;
            change(&self.settings, work, texts, kubelet::store(work, old, new)).await?;
        }
        if !work.paths.manifest(API_SERVER).exists() {
            return Ok(());
        }
        settings::write_files(work.paths, &self.settings)?;
        let texts = manifests(self, work, &applied).await?;
        change(&self.settings, work, texts, store(self, work, &applied)).await?;
        settings::remove_unused_files(work.paths)?;
        add_names(self, work).await
    }
}

/// Switches to these texts and then runs `finish`, or rolls back.
async fn change(
    new: &Settings,
    work: &Work<'_>,
    texts: Texts,
    finish: impl Future<Output = Result<(), ActionError>>,
) -> Result<(), ActionError> {
    let mut old = Texts::new();
    for name in texts.keys() {
        old.insert(name.clone(), read(work, name)?);
    }
    let files = Vec::from_iter(texts.keys().map(|name| file_of(work.paths, name)));
    let cause = Cause::Settings(settings::applied(work.paths)?);
    let previous = Previous::keep(work.paths, cause, &files)?;
    let changed = async {
        if texts != old || !texts.contains_key(KUBELET) {
            switch(work, &texts).await?;
        }
        finish.await
    };
    let Err(error) = Box::pin(changed).await else {
        let names = texts.keys().map(String::as_str);
        let names: Vec<&str> = names.filter(|name| new.0.contains_key(*name)).collect();
        settings::record(work.paths, new, &names)?;
        return previous::discard(work.paths);
    };
    work.progress
        .say("the new settings are not healthy: rolling back");
    let outcome = match roll_back(work, &previous).await {
        Ok(()) => {
            "the previous settings are back and healthy: fix the cause, and run the command again"
                .to_owned()
        }
        Err(again) => format!(
            "the rollback failed too ({}): run the command again to repeat it",
            shown::chain(&again)
        ),
    };
    Err(ActionError::NotUpgraded {
        cause: shown::chain(&error),
        outcome,
    })
}

/// The settings of an interrupted run may never become healthy.
async fn roll_back_interrupted(work: &Work<'_>) -> Result<(), ActionError> {
    if let Some(previous) = Previous::interrupted(work.paths)? {
        roll_back(work, &previous).await?;
    }
    Ok(())
}

async fn roll_back(work: &Work<'_>, previous: &Previous<'_>) -> Result<(), ActionError> {
    let applied = match &previous.cause {
        Cause::Settings(applied) => applied,
        // The planner changes no settings before an upgrade is healthy, so this record is left over.
        Cause::Upgrade(_) => return Ok(()),
    };
    let mut texts = Texts::new();
    for name in STATIC_PODS
        .into_iter()
        .chain([KUBELET, KUBELET_CONFIGURATION])
    {
        let text = previous.text(&file_of(work.paths, name))?;
        texts.extend(text.map(|text| (name.to_owned(), text)));
    }
    switch(work, &texts).await?;
    let names: Vec<&str> = texts.keys().map(String::as_str).collect();
    settings::record(work.paths, applied, &names)?;
    previous::discard(work.paths)
}

async fn switch(work: &Work<'_>, texts: &Texts) -> Result<(), ActionError> {
    match texts.contains_key(KUBELET) {
        true => Box::pin(kubelet::switch(work, texts)).await,
        false => Box::pin(static_pods::switch(work, texts)).await,
    }
}

fn read(work: &Work<'_>, component: &str) -> Result<String, FileError> {
    let file = file_of(work.paths, component);
    durable::read_text(&file)?.ok_or_else(|| FileError::senseless(&file, "it is missing"))
}

/// The wanted manifests. Everything that the cluster file does not name stays as it is.
async fn manifests(
    state: &state::Tuned,
    work: &Work<'_>,
    applied: &Settings,
) -> Result<Texts, ActionError> {
    let mut texts = Texts::new();
    for pod in STATIC_PODS {
        let (file, text) = (work.paths.manifest(pod), read(work, pod)?);
        let unusable = || FileError::senseless(&file, "its first container has no `command`");
        let mut wanted = yaml::parse(&text).ok_or_else(unusable)?;
        let has_timers = (state.flags).hold_for(pod, &facts::parse_manifest(&file, &text)?);
        for (name, value) in state.flags.of(pod).filter(|_| !has_timers) {
            manifest::set_flag(&mut wanted, name, std::slice::from_ref(value))
                .ok_or_else(unusable)?;
        }
        if let Some(new) = state.settings.0.get(pod) {
            let old = applied.of(pod);
            let is_removed = |name: &String| !new.arguments.contains_key(name);
            let defaults = match old.arguments.keys().any(is_removed) {
                true => Box::pin(kubeadms_flags(state, work, applied, pod)).await?,
                false => Vec::new(),
            };
            edit::manifest(&mut wanted, old, new, &defaults).ok_or_else(unusable)?;
        }
        let text = manifest::text(&text, &wanted);
        texts.insert(pod.to_owned(), text.ok_or_else(unusable)?);
    }
    Ok(texts)
}

/// The flags that kubeadm renders for a pod with the new settings. An argument that is removed may have replaced one of them.
async fn kubeadms_flags(
    state: &state::Tuned,
    work: &Work<'_>,
    applied: &Settings,
    pod: &str,
) -> Result<Vec<String>, ActionError> {
    let stored = configuration::read(&own_api(work)?).await?;
    let config = edit::configuration(&stored, applied, state)?;
    let phase = match pod {
        "etcd" => ["etcd", "local"],
        _ => ["control-plane", "all"],
    };
    let rendered = kubeadm(work, &state.node, &config)?
        .manifests(&phase)
        .await?;
    let text = rendered
        .get(pod)
        .ok_or_else(|| super::control_plane::rendered_nothing(pod))?;
    Ok(facts::parse_manifest(&work.paths.manifest(pod), text)?.flags)
}

fn kubeadm<'a>(work: &Work<'a>, node: &Peer, config: &Value) -> Result<Kubeadm<'a>, ActionError> {
    let text = format!(
        "apiVersion: {}\nkind: InitConfiguration\nlocalAPIEndpoint: {{ advertiseAddress: \"{}\" }}\n\
         nodeRegistration: {{ name: \"{}\", criSocket: \"unix://{CONTAINERD}\" }}\n---\n{}",
        config["apiVersion"],
        node.address,
        node.name,
        edit::text(config)?
    );
    Kubeadm::with_configuration(work.paths, work.tools, "kubeadm", &text)
}

/// Writes the settings into kubeadm's ClusterConfiguration.
async fn store(
    state: &state::Tuned,
    work: &Work<'_>,
    applied: &Settings,
) -> Result<(), ActionError> {
    if state.sans.is_empty() && state.settings.0.keys().all(|name| name == KUBELET) {
        return Ok(());
    }
    config_map::edit(work, &own_api(work)?, configuration::PLACE, |stored| {
        match edit::configuration(stored, applied, state)? {
            config if yaml::parse(stored).as_ref() == Some(&config) => Ok(stored.to_owned()),
            config => edit::text(&config),
        }
    })
    .await
}

/// Issues the API server's certificate again if it lacks a name. It keeps those that it has.
async fn add_names(state: &state::Tuned, work: &Work<'_>) -> Result<(), ActionError> {
    let certificate = facts::read_certificate(&work.paths.pki("apiserver.crt"))?;
    let mut names = certificate.map(|own| own.sans).unwrap_or_default();
    if names.is_superset(&state.sans) {
        return Ok(());
    }
    names.extend(state.sans.iter().cloned());
    let stored = configuration::read(&own_api(work)?).await?;
    let mut config = edit::configuration(&stored, &state.settings, state)?;
    let staging = serving_certificate::staging(work.paths)?;
    config["apiServer"]["certSANs"] = json!(names);
    config["certificatesDir"] = json!(staging);
    kubeadm(work, &state.node, &config)?
        .phase(&["certs", "apiserver"])
        .await?;
    serving_certificate::put(work.paths, &staging)?;
    crate::system::removal::remove_folder(&staging)?;
    serving_certificate::served(work, &state.node).await
}
