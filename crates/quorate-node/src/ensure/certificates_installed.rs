//! Installs certificates that an external CA has signed, and restarts the components that read them only when they start.

use quorate_plan::{Permit, state};

use super::{
    ANSWER_WITHIN, Act, Work, certificates_renewed::restart, own_api, serving_certificate,
};
use crate::{
    error::ActionError,
    external_ca, facts,
    kubernetes::clients,
    system::{durable, shown},
};

impl Act for state::CertificatesInstalled {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        // A new host of a restore has rendered its manifests before it had the CA, and kubeadm renders other flags for an external one.
        durable::remove(&work.paths.run(facts::DRY_RUN))?;
        if let Some(previous) = external_ca::install(work.paths, self)? {
            let previous = previous.display();
            work.progress
                .say(format!("the previous certificates are in {previous}"));
        }
        // If the certificates had expired, this API server only becomes ready after a majority of the nodes has new ones.
        let api = work.seen.api.get(work.node);
        let api = api.and_then(|api| api.get().ok()?.as_ref());
        if api.is_some_and(|api| api.readyz.ready) {
            serving_certificate::served(work, &self.node).await?;
            let what = "etcd and the API server to accept the new certificates";
            work.wait(what, || async {
                accepted(work)
                    .await
                    .map_err(|error| shown::line(&shown::chain(&error)))
            })
            .await?;
        }
        restart(work).await
    }
}

/// Opens new connections to etcd and the API server of this host, with the new client certificates.
async fn accepted(work: &Work<'_>) -> Result<(), ActionError> {
    let etcd = clients::etcd(work.paths, clients::LOCAL_ETCD)?;
    let status = etcd.status(ANSWER_WITHIN).await;
    status.map_err(ActionError::etcd("reading its status"))?;
    let namespace = own_api(work)?
        .get("/api/v1/namespaces/kube-system", ANSWER_WITHIN)
        .await;
    namespace
        .map(drop)
        .map_err(ActionError::kube("reading a namespace"))
}
