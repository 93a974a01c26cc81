//! Gives Node objects the labels and taints of the cluster file.

use quorate_kube::{PatchKind, Reason};
use quorate_plan::{Permit, state};

use super::{ANSWER_WITHIN, Act, Attempt, Work, own_api};
use crate::{error::ActionError, facts, kubernetes::node_settings, system::shown};

impl Act for state::NodesLabelled {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let client = own_api(work)?;
        let objects = facts::nodes(&client).await.map_err(|error| {
            let hint = "`quorate status` shows whether the API responds";
            ActionError::because("the nodes cannot be listed", shown::chain(&error), hint)
        })?;
        for (node, wanted) in &self.nodes {
            if objects.get(node).is_none_or(|object| object.has(wanted)) {
                continue;
            }
            let path = format!("/api/v1/nodes/{node}");
            let what = format!("{node} not to be changed by other clients");
            work.retry(&what, || async {
                let patched = async {
                    let patch =
                        node_settings::patch(&client.get(&path, ANSWER_WITHIN).await?, wanted);
                    client
                        .patch(&path, PatchKind::Merge, &patch, ANSWER_WITHIN)
                        .await
                };
                match patched.await {
                    Err(error) if error.reason() == Some(&Reason::Conflict) => {
                        Err(Attempt::Again("it was changed meanwhile".into()))
                    }
                    Err(error) if error.reason() != Some(&Reason::NotFound) => {
                        let doing = format!("labelling {node}");
                        Err(Attempt::Final(ActionError::kube(doing)(error)))
                    }
                    Ok(_) | Err(_) => Ok(()),
                }
            })
            .await?;
        }
        Ok(())
    }
}
