//! Keys and values of the cluster file, and refusals, that have an earlier name too.

use quorate_plan::{Acceptance, Refusal, Spec, primitives::diagnostic::Code, spec::parse};

fn read(on: &str, keys: &str) -> Result<Spec, Vec<Code>> {
    let text = format!(
        "apiVersion: quorate/v1\nname: demo\nendpoint: {{ balancer: {{ on: {on} }} }}\n\
         controlPlane: {{ count: 3, {keys} }}\nprovider: {{ kind: local, subnet: 10.9.0.0/24 }}\n"
    );
    match parse(&text, "cluster.yaml") {
        Ok((spec, _)) => Ok(spec),
        Err(found) => Err(found.iter().map(|one| one.code).collect()),
    }
}

#[test]
fn both_names_mean_the_same() {
    for (now, earlier) in [
        ("bootstrap: parallel", "bringUp: together"),
        ("bootstrap: serial", "bringUp: oneByOne"),
    ] {
        assert_eq!(
            read("controlPlane", now).unwrap(),
            read("masters", earlier).unwrap()
        );
    }
}

#[test]
fn both_keys_together_are_refused() {
    let found = read("controlPlane", "bootstrap: serial, bringUp: together");
    assert_eq!(found.unwrap_err(), [Code::NoMeaning]);
}

#[test]
fn a_renamed_refusal_keeps_its_code_in_json() {
    let refusal = Refusal::CannotRollBack { voters: 3 };
    let written = serde_json::json!({ "code": "past-return", "voters": 3 });
    assert_eq!(refusal.code().to_string(), "cannot-roll-back");
    assert_eq!(serde_json::to_value(&refusal).unwrap(), written);
    assert_eq!(serde_json::from_value::<Refusal>(written).unwrap(), refusal);
}

#[test]
fn a_risk_is_accepted_under_both_names() {
    let now: Acceptance = "worker-unreachable=w-1".parse().unwrap();
    let earlier: Acceptance = "worker-away=w-1".parse().unwrap();
    assert_eq!(now, earlier);
    assert_eq!(serde_json::to_value(now).unwrap()["risk"], "worker-away");
}
