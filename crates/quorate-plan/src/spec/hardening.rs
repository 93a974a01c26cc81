//! What `hardening: true` adds to the settings of a cluster file. Start at [`add`].

use serde_json::json;

use super::{findings::Findings, raw::Key};
use crate::{
    control_plane::{
        inheritance::KUBELET,
        pods::{API_SERVER, CONTROLLER_MANAGER, SCHEDULER},
        settings::{Settings, place},
    },
    primitives::diagnostic::Code,
};

/// Arguments with which a kubelet would not serve the certificate that Quorate has signed.
pub(super) const REPLACED: [(&str, &str); 3] = [
    (KUBELET, "rotate-server-certificates"),
    (KUBELET, "tls-cert-file"),
    (KUBELET, "tls-private-key-file"),
];

/// Component, argument and value. `docs/reference/security.md` has the numbers of their controls.
#[rustfmt::skip]
const ARGUMENTS: [(&str, &str, &str); 5] = [
    (API_SERVER, "profiling", "false"),
    (API_SERVER, "service-account-extend-token-expiration", "false"),
    (API_SERVER, "kubelet-certificate-authority", "/etc/kubernetes/pki/ca.crt"),
    (CONTROLLER_MANAGER, "profiling", "false"),
    (SCHEDULER, "profiling", "false"),
];

const POLICY: &str = "quorate-audit-policy.json";

/// The value of a key that `hardening` implies.
pub(super) fn implied(findings: &mut Findings<'_>, hardens: bool, key: Key<bool>) -> bool {
    match key {
        Some(key) if hardens && !key.value => {
            let message = "`hardening: true` turns this on".to_owned();
            findings.report(Code::BadArgument, key.span, message).label =
                "remove one of the two keys".into();
            true
        }
        key => hardens || key.is_some_and(|key| key.value),
    }
}

/// Adds the arguments that the file does not set itself, and an audit policy if it has none. `log` has the arguments of a rotated audit log.
pub(super) fn add(settings: &mut Settings, log: &[(&str, &str)]) {
    let log = log.iter().map(|&(name, value)| (API_SERVER, name, value));
    for (component, name, value) in ARGUMENTS.into_iter().chain(log) {
        let own = settings.0.entry(component.into()).or_default();
        let values = own.arguments.entry(name.into());
        values.or_insert_with(|| vec![value.into()]);
    }
    let server = settings.0.entry(API_SERVER.into()).or_default();
    let policy = server.arguments.entry("audit-policy-file".into());
    policy.or_insert_with(|| {
        server.files.insert(POLICY.into(), audit_policy());
        vec![place(POLICY)]
    });
}

/// Records who has done what, and never the content of an object. Heartbeats, events and probes would displace everything else.
fn audit_policy() -> String {
    let policy = json!({
        "apiVersion": "audit.k8s.io/v1",
        "kind": "Policy",
        "omitStages": ["RequestReceived"],
        "rules": [
            { "level": "None", "nonResourceURLs": ["/healthz*", "/livez*", "/readyz*", "/version"] },
            { "level": "None", "resources": [
                { "group": "", "resources": ["events"] },
                { "group": "events.k8s.io" },
                { "group": "coordination.k8s.io", "resources": ["leases"] },
            ] },
            { "level": "Metadata" },
        ],
    });
    format!("{policy:#}\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::settings::tests::settings;

    #[test]
    fn hardening_implies_the_two_other_keys() {
        let all = "
encryption: true                        # Secrets are encrypted in etcd
kubelet: { servingCertificates: true }  # metrics-server can verify kubelets
hardening: true                         # both, and twelve CIS controls
";
        assert_eq!(settings(all).unwrap(), settings("hardening: true").unwrap());
    }

    #[test]
    fn the_files_own_arguments_and_policy_take_precedence() {
        let mut plain = settings("hardening: true").unwrap();
        assert!(plain.encrypts && plain.signs_kubelets);
        plain.load(|path| Err(path.to_owned()), |why| why).unwrap();
        assert!(plain.components.of(API_SERVER).files.contains_key(POLICY));

        let own = "apiServer: { auditPolicy: p.yaml, extraArgs: { profiling: true } }";
        let own = settings(&format!("hardening: true\n{own}")).unwrap();
        let server = own.components.of(API_SERVER);
        assert_eq!(server.arguments["profiling"], ["true"]);
        assert_eq!(server.arguments["audit-policy-file"], [place("p.yaml")]);
        assert!(server.files.is_empty());
    }

    #[test]
    fn keys_that_are_off_change_nothing_and_contradictions_are_errors() {
        let off = "hardening: false\nencryption: false\nkubelet: { servingCertificates: false }";
        assert!(settings(off).unwrap().is_empty());
        let rotates = "extraArgs: { rotate-server-certificates: true }";
        assert!(settings(&format!("kubelet: {{ {rotates} }}")).is_some());
        for lines in [
            "hardening: true\nencryption: false".to_owned(),
            format!("kubelet: {{ servingCertificates: true, {rotates} }}"),
        ] {
            assert_eq!(settings(&lines), None, "{lines}");
        }
    }
}
