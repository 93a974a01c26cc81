//! Ensures that the `kubernetes` service does not contain these addresses. Every API server renews a lease for its own address, and the running ones
//! add each address with a lease to the service. After a lease is deleted, its address disappears within ten seconds.

use quorate_plan::{Permit, control_plane::pods::API_SERVER, state};
use std::net::IpAddr;

use super::{ANSWER_WITHIN, Act, Work, own_api};
use crate::{
    error::ActionError,
    facts,
    kubernetes::clients::{self, flag_of},
    system::shown,
};

/// The default etcd prefix of an API server.
const ETCD_PREFIX: &str = "/registry";

impl Act for state::EndpointRemoved {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let addresses = &self.addresses;
        let facts = work.seen.host(work.node)?;
        if let Some(own) = facts
            .machine
            .get()?
            .addresses
            .intersection(addresses)
            .next()
        {
            return Err(ActionError::new(
                format!(
                    "cannot remove {own} from the API's endpoints: it is this host's own address"
                ),
                "plan again",
            ));
        }
        let prefix = flag_of(facts.manifests.get()?, API_SERVER, "etcd-prefix");
        let etcd = clients::etcd(work.paths, clients::LOCAL_ETCD)?;
        for address in addresses {
            let key = lease_key(prefix.unwrap_or(ETCD_PREFIX), address);
            // If an API server renews its lease nevertheless, it is alive, and the check below detects it.
            etcd.delete(key.as_bytes(), ANSWER_WITHIN)
                .await
                .map_err(ActionError::etcd("deleting the lease of an apiserver"))?;
        }
        let api = own_api(work)?;
        work.wait(
            "the `kubernetes` service to drop these addresses",
            || async {
                let listed = facts::endpoints(&api)
                    .await
                    .map_err(|err| shown::line(&shown::chain(&err)))?;
                let left: Vec<String> = listed
                    .intersection(addresses)
                    .map(IpAddr::to_string)
                    .collect();
                if left.is_empty() {
                    Ok(())
                } else {
                    Err(format!("it forwards to {}", left.join(", ")))
                }
            },
        )
        .await
    }
}

fn lease_key(prefix: &str, address: &IpAddr) -> String {
    let prefix = prefix.trim_matches('/');
    format!("/{prefix}/masterleases/{address}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_the_apiservers_own() {
        let address = "172.30.1.11".parse().unwrap();
        assert_eq!(
            lease_key(ETCD_PREFIX, &address),
            "/registry/masterleases/172.30.1.11"
        );
        assert_eq!(lease_key("x/", &address), "/x/masterleases/172.30.1.11");
    }
}
