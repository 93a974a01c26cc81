//! Renewal of certificates, by the host or by an external CA. A simulated request contains the node and the file that it is for, and so does the
//! certificate that is signed from it.

use std::collections::BTreeSet;

use quorate_plan::{
    NodeName,
    control_plane::certificates::{
        ClientCertificate, KUBERNETES, Question, RENEWABLE, Reply, SignedCertificate,
        SigningRequest,
    },
    observation::Certificate,
    state,
};

use super::{
    World,
    act::{ActError, Applied, Effect, failed},
    effects::CERTIFICATE_SECONDS,
    gate::Contents,
};

const DAY_SECONDS: i64 = 86_400;

impl Effect for state::CertificatesRenewed {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let now_s = (world.now_ms / 1000) as i64;
        let pki = &mut world.machine_mut(node).disk.pki;
        if pki.authority.is_none() {
            return Err(failed("there is no CA set to issue from"));
        }
        pki.outdated.clear();
        for (file, certificate) in &mut pki.certificates {
            let mut cas = RENEWABLE.iter().filter(|(name, _)| name == file);
            let external = cas.any(|(_, ca)| pki.missing.contains(ca.key));
            if !external && self.expires(file, certificate, now_s) {
                certificate.not_after = now_s + CERTIFICATE_SECONDS;
                certificate.digest = None;
            }
        }
        Ok(())
    }
}

impl Effect for state::UpgradeCertificates {
    fn apply(self, world: &mut World, node: &NodeName, given: Option<Contents>) -> Applied {
        world.machine_mut(node).disk.maintenance.upgrade_has_renewed = true;
        state::CertificatesRenewed {
            node: self.node,
            within_days: 364,
        }
        .apply(world, node, given)
    }
}

impl Effect for state::CertificatesInstalled {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        world
            .machine_mut(node)
            .disk
            .pki
            .unsigned
            .retain(|file| !self.certificates.contains_key(file));
        let own = &mut world.machine_mut(node).disk.pki.certificates;
        for (file, signed) in self.certificates {
            let certificate = Certificate {
                not_after: signed.not_after,
                sans: own.remove(&file).map(|old| old.sans).unwrap_or_default(),
                digest: Some(signed.digest),
            };
            own.insert(file, certificate);
        }
        Ok(())
    }
}

impl World {
    /// A host creates signing requests, or checks signed certificates.
    ///
    /// # Errors
    /// If it does not respond.
    pub fn reply(&self, node: &NodeName, question: &Question) -> Result<Reply, ActError> {
        let machine = self.machine(node);
        if !machine.answers() {
            return Err(ActError::Gone);
        }
        let (pki, mut reply) = (&machine.disk.pki, Reply::default());
        if let Some(request) = &question.client {
            let can_sign = pki.cluster_ca.is_some() && !pki.missing.contains(KUBERNETES.key);
            reply.client = can_sign.then(|| ClientCertificate {
                pem: format!("{node}/{}", request.user),
                ca_pem: KUBERNETES.name.to_owned(),
                not_after_s: self.now_ms / 1000 + request.valid_s,
            });
            return Ok(reply);
        }
        // The same certificate has the same expiry if it is checked again on that day.
        let today_s = (self.now_ms / 1000) as i64 / DAY_SECONDS * DAY_SECONDS;
        for (file, ca) in RENEWABLE {
            if !pki.missing.contains(ca.key) || !pki.certificates.contains_key(file) {
                continue;
            }
            let content = format!("{node}/{file}");
            let Some(signed) = &question.signed else {
                let request = SigningRequest {
                    pem: format!(
                        "-----BEGIN CERTIFICATE REQUEST-----\n{content}\n-----END CERTIFICATE REQUEST-----\n"
                    ),
                    subject: format!("CN={node}"),
                    sans: BTreeSet::new(),
                    usages: vec!["clientAuth".into()],
                };
                reply.requests.insert(file.into(), request);
                continue;
            };
            let problem = match signed.get(file) {
                None => "the signed certificate is missing",
                Some(chain) if !chain.contains(&content) => "it is for another key than the host's",
                Some(_) => {
                    let signed = SignedCertificate {
                        pem: content.clone(),
                        digest: content,
                        not_after: today_s + CERTIFICATE_SECONDS,
                    };
                    reply.accepted.insert(file.into(), signed);
                    continue;
                }
            };
            reply.rejected.insert(file.into(), problem.into());
        }
        Ok(reply)
    }
}
