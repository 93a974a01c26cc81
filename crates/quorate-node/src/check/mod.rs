//! This host's part in `status`, `check` and `monitor test`. Start at [`Checks::answer`].

mod inside;
mod monitor;
mod pods;
mod served;
mod standby;

use std::{net::SocketAddr, sync::Mutex, time::Duration};

use quorate_base::timeouts::scaled;
use quorate_kube::Client;
use quorate_plan::protocol::check::{CheckCall, CheckReply};
use tokio::time::{Instant, sleep};

use crate::{
    error::ActionError,
    facts::{self, static_pods::capped},
    kubernetes::clients,
    system::{
        command::{TOOL_WITHIN, Tools},
        durable,
        paths::Paths,
        shown,
    },
};

pub(crate) use standby::without_lease;

/// The label of the check's namespaces and pods.
pub(crate) const LABEL: &str = "quorate/check";

/// The variable with which a host finds the process of its pod. Its value is the namespace.
const VARIABLE: &str = "QUORATE_CHECK";

/// The port on which Quorate listens in each pod.
const PORT: u16 = 8080;

/// In Quorate's state.
const BASELINE: &str = "check-baseline.json";

/// Time limit for one response of the API.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// The pause between two attempts.
const POLL: Duration = Duration::from_millis(200);

/// The check of one session.
#[derive(Default)]
pub(crate) struct Checks {
    /// The namespace that this host has to delete.
    namespace: Mutex<Option<String>>,
}

impl Checks {
    pub(crate) async fn answer(
        &self,
        paths: &Paths,
        call: CheckCall,
    ) -> Result<CheckReply, ActionError> {
        let none = CheckReply::Trials(Vec::new());
        Ok(match call {
            CheckCall::Standby {
                kubelets,
                lists_pods,
            } => CheckReply::Standby(Box::new(
                standby::look(paths, &own_api(paths)?.0, &kubelets, lists_pods).await?,
            )),
            CheckCall::Image => CheckReply::Image(sandbox_image(paths).await?),
            CheckCall::Start(images) => {
                self.end(paths, false).await?;
                let name = pods::new_name()?;
                *self.namespace.lock().expect("no holder panics") = Some(name.clone());
                let (pods, trials) = pods::start(&own_api(paths)?.0, name, &images).await;
                CheckReply::Started(pods, trials)
            }
            CheckCall::Listen(namespace) => {
                inside::listen(paths, &namespace).await.map(|()| none)?
            }
            CheckCall::Connect(node, pods) => {
                CheckReply::Trials(inside::connect(paths, node, pods).await?)
            }
            CheckCall::Serve(node, pods, peers) => {
                CheckReply::Trials(served::all(paths, &node, &pods, &peers).await?)
            }
            CheckCall::End(waits) => self.end(paths, waits).await?,
            CheckCall::OfferUrls(urls) => {
                durable::private_folder(&paths.run(""))?;
                durable::write_json(&paths.run(facts::monitor::URLS), &urls).map(|()| none)?
            }
            CheckCall::TestMonitor => CheckReply::Tested(monitor::test(paths).await?),
            CheckCall::ReadBaseline => {
                CheckReply::Baseline(durable::read_derived_json(&paths.state(BASELINE))?)
            }
            CheckCall::KeepBaseline(Some(baseline)) => {
                durable::write_json(&paths.state(BASELINE), &baseline).map(|()| none)?
            }
            CheckCall::KeepBaseline(None) => {
                durable::remove(&paths.state(BASELINE)).map(|()| none)?
            }
        })
    }

    /// Deletes the namespace of this session, if it has one.
    pub(crate) async fn end(&self, paths: &Paths, waits: bool) -> Result<CheckReply, ActionError> {
        let Some(namespace) = self.namespace.lock().expect("no holder panics").take() else {
            return Ok(CheckReply::Trials(Vec::new()));
        };
        Ok(CheckReply::Trials(vec![
            pods::end(&own_api(paths)?.0, &namespace, waits).await,
        ]))
    }
}

fn own_api(paths: &Paths) -> Result<(Client, SocketAddr), ActionError> {
    let address = clients::apiserver_address(&facts::manifests(paths)?)
        .ok_or_else(ActionError::no_api_server)?;
    Ok((clients::admin(paths, address)?, address))
}

/// The only image that every node has. The one that containerd has pinned comes first.
async fn sandbox_image(paths: &Paths) -> Result<String, ActionError> {
    let is_pause = |image: &String| {
        quorate_plan::primitives::image::Image::of(image)
            .name
            .ends_with("pause")
            && !image.contains('@')
    };
    for pinned in [true, false]
        .into_iter()
        .filter(|_| paths.at(facts::CONTAINERD).exists())
    {
        let images = facts::list_images(&Tools::default(), pinned, TOOL_WITHIN).await?;
        if let Some(image) = images.into_iter().rfind(is_pause) {
            return Ok(image);
        }
    }
    Err(ActionError::new(
        "this host has no containerd with the image `pause`",
        "try a pod of your own there",
    ))
}

/// An error in one line, without secrets.
fn line(error: impl std::error::Error + 'static) -> String {
    capped(&shown::chain(&error))
}

/// Repeats an attempt until it succeeds. The error is that of the last one.
async fn until<T, F: Future<Output = Result<T, String>>>(
    within: Duration,
    attempt: impl Fn() -> F,
) -> Result<T, String> {
    let end = Instant::now() + scaled(within);
    loop {
        match attempt().await {
            Err(_) if Instant::now() < end => sleep(POLL).await,
            result => return result,
        }
    }
}
