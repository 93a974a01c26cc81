//! Checks plans of repositories that do not use Quorate's modules: other layouts, other clouds, and files as CI systems and editors save them.

use quorate_infra::{Finding, Severity, TerraformPlan, not_judged, terraform::lint};
use serde_json::{Value, json};

/// A change in a plan: the address of the resource, the actions, and its known attributes before and after the apply.
fn change(address: &str, actions: &[&str], before: Value, after: Value) -> Value {
    let (module, rest) = match address.rfind(".aws_") {
        Some(at) => (&address[..at], &address[at + 1..]),
        None => ("", address),
    };
    let (kind, name) = rest.split_once('.').expect("a type and a name");
    let (name, index) = match name.split_once('[') {
        Some((name, key)) => (
            name,
            serde_json::from_str(key.trim_end_matches(']')).expect("a key"),
        ),
        None => (name, Value::Null),
    };
    json!({
        "address": address, "module_address": module, "mode": "managed", "type": kind, "name": name, "index": index,
        "change": {"actions": actions, "before": before, "after": after}
    })
}

fn plan_text(changes: &[Value]) -> String {
    json!({"format_version": "1.2", "errored": false, "resource_changes": changes}).to_string()
}

fn plan(changes: &[Value]) -> TerraformPlan {
    TerraformPlan::parse(plan_text(changes).as_bytes()).expect("a plan")
}

fn short(findings: &[Finding]) -> Vec<String> {
    findings
        .iter()
        .map(|finding| {
            let mark = match finding.severity {
                Severity::Error => "",
                Severity::Warning => "warning ",
            };
            format!("{mark}{} {}", finding.code, finding.about)
        })
        .collect()
}

/// The findings, and the changes that are listed as not judged.
fn judged(changes: &[Value]) -> (Vec<String>, Vec<String>) {
    let plan = plan(changes);
    let findings = lint(&plan, None);
    let rest = not_judged(&plan, &findings);
    (
        short(&findings),
        rest.into_iter().map(str::to_owned).collect(),
    )
}

fn found(changes: &[Value]) -> Vec<String> {
    judged(changes).0
}

const REPLACED: [&str; 2] = ["delete", "create"];

fn machine(name: &str) -> Value {
    json!({"id": "i-11", "ami": "ami-1", "private_ip": "10.0.0.11", "tags": {"Name": name}})
}

#[test]
fn a_machine_is_known_by_whatever_names_it() {
    for address in [
        r#"aws_instance.k8s["master"]"#,
        r#"module.ec2["k8s-master"].aws_instance.this[0]"#,
        "module.master.aws_instance.this",
    ] {
        let nameless = json!({"id": "i-11"});
        let all = [change(address, &REPLACED, nameless.clone(), nameless)];
        assert_eq!(
            found(&all),
            [format!("control-plane-node-replaced {address}")]
        );
    }
    let tagged = [change(
        "aws_instance.this",
        &["delete"],
        machine("k8s-master"),
        Value::Null,
    )];
    assert_eq!(
        found(&tagged),
        ["control-plane-node-destroyed aws_instance.this"]
    );
    let colon = json!({"id": "i-11", "tags": {"quorate:role": "worker"}});
    let worker = [change("aws_instance.this", &["delete"], colon, Value::Null)];
    assert_eq!(found(&worker), [""; 0]);
}

#[test]
fn primaries_of_other_programs_are_no_control_plane_nodes() {
    let of = |name: &str, tag: &str| {
        let address = format!("aws_instance.{name}");
        found(&[change(&address, &REPLACED, machine(tag), machine(tag))])
    };
    assert_eq!(of("jenkins_master", "jenkins"), [""; 0]);
    assert_eq!(of("puppetmaster", "p"), [""; 0]);
    assert_eq!(of("mysql_master", "db-1"), [""; 0]);
    for name in ["basalt_master", "sparkling_master", "sandbox_master"] {
        assert_eq!(
            of(name, "m"),
            [format!("control-plane-node-replaced aws_instance.{name}")]
        );
    }
    assert_eq!(
        of("k8s_jenkins_master", "ci"),
        ["control-plane-node-replaced aws_instance.k8s_jenkins_master"]
    );
}

#[test]
fn a_scaling_group_may_hold_the_control_plane() {
    let of = |name: &str, before: Value, after: Value| {
        let address = format!("aws_autoscaling_group.{name}");
        judged(&[change(&address, &["update"], before, after)])
    };
    let size = |size: u64| json!({"desired_capacity": size, "max_size": 1, "min_size": size});
    let error = |name: &str| {
        (
            vec![format!("not-judged aws_autoscaling_group.{name}")],
            vec![],
        )
    };
    assert_eq!(of("masters", size(1), size(0)), error("masters"));
    assert_eq!(of("nodes", size(1), size(0)), error("nodes"));
    assert_eq!(of("nodes", size(0), size(1)), (vec![], vec![]));
    assert_eq!(of("workers", size(1), size(0)), (vec![], vec![]));
    let tag = json!([{"key": "quorate/role", "value": "worker", "propagate_at_launch": true}]);
    let tagged = json!({"desired_capacity": 3, "tag": tag});
    let less = json!({"desired_capacity": 1, "tag": tag});
    assert_eq!(of("nodes", tagged, less), (vec![], vec![]));
    let template = [change(
        "aws_launch_template.node",
        &["update"],
        json!({"image_id": "ami-1"}),
        json!({"image_id": "ami-2"}),
    )];
    assert_eq!(found(&template), ["not-judged aws_launch_template.node"]);
}

#[test]
fn the_address_of_a_control_plane_node_is_not_given_away() {
    let stays = || {
        change(
            "aws_instance.k8s_master",
            &["no-op"],
            machine("m"),
            machine("m"),
        )
    };
    let eip = |instance: &str| {
        let before =
            json!({"id": "eipalloc-1", "public_ip": "198.51.100.11", "instance": instance});
        change("aws_eip.one", &["delete"], before, Value::Null)
    };
    assert_eq!(found(&[eip("i-11"), stays()]), ["address-lost aws_eip.one"]);
    let of_nat = judged(&[eip(""), stays()]);
    assert_eq!(of_nat, (vec![], vec!["aws_eip.one".to_owned()]));

    let record = |name: &str, target: &str| json!({"name": name, "type": "A", "records": [target]});
    let gone = |name: &str, target: &str| {
        let before = record(name, target);
        let gone = change("aws_route53_record.one", &["delete"], before, Value::Null);
        judged(&[gone, stays()])
    };
    let lost = (
        vec!["address-lost aws_route53_record.one".to_owned()],
        vec![],
    );
    assert_eq!(gone("api.example.com", "10.0.0.11"), lost);
    assert_eq!(gone("k8s.example.com", "192.0.2.1"), lost);
    let listed = (vec![], vec!["aws_route53_record.one".to_owned()]);
    assert_eq!(gone("shop.example.com", "192.0.2.1"), listed);
    let moved = change(
        "aws_route53_record.one",
        &["update"],
        record("api.example.com", "10.0.0.11"),
        record("api.example.com", "10.0.0.12"),
    );
    assert_eq!(
        found(&[moved, stays()]),
        ["warning address-lost aws_route53_record.one"]
    );
}

#[test]
fn machines_of_other_clouds_are_judged_by_their_names() {
    let server = json!({"id": "42", "name": "k8s-master", "ipv4_address": "198.51.100.11"});
    for address in [
        "hcloud_server.master",
        "openstack_compute_instance_v2.k8s_master[0]",
        "proxmox_vm_qemu.node",
    ] {
        let all = [change(address, &REPLACED, server.clone(), server.clone())];
        assert_eq!(
            found(&all),
            [format!("control-plane-node-replaced {address}")]
        );
    }
    let typed = |kind: &str| json!({"name": "box", "server_type": kind, "labels": {"a": kind}});
    let larger = change("hcloud_server.box", &["update"], typed("a"), typed("b"));
    assert_eq!(found(&[larger]), ["machine-unknown hcloud_server.box"]);
    let labelled = |text: &str| json!({"name": "box", "labels": {"a": text}});
    let labels = change(
        "hcloud_server.box",
        &["update"],
        labelled("a"),
        labelled("b"),
    );
    assert_eq!(judged(&[labels]), (vec![], vec![]));
    let balancer = |name: &str| {
        let address = format!("hcloud_load_balancer.{name}");
        judged(&[change(&address, &["delete"], json!({}), Value::Null)])
    };
    let error = vec!["not-judged hcloud_load_balancer.k8s_api".to_owned()];
    assert_eq!(balancer("k8s_api"), (error, vec![]));
    let listed = vec!["hcloud_load_balancer.shop".to_owned()];
    assert_eq!(balancer("shop"), (vec![], listed));
}

#[test]
fn an_action_stops_a_control_plane_node_without_any_change() {
    let with = |kind: &str, config: Value| {
        let stays = change(
            "aws_instance.k8s_master",
            &["no-op"],
            machine("m"),
            machine("m"),
        );
        let text = json!({
            "format_version": "1.2", "resource_changes": [stays],
            "action_invocations": [{"address": format!("action.{kind}.night"), "type": kind, "name": "night", "config_values": config,
                "invoke_action_trigger": {}}]
        });
        let plan = TerraformPlan::parse(text.to_string().as_bytes()).expect("a plan");
        let findings = lint(&plan, None);
        let rest = not_judged(&plan, &findings);
        (short(&findings), rest.len())
    };
    let stop = "aws_ec2_stop_instance";
    assert_eq!(
        with(stop, json!({"instance_id": "i-11"})),
        (
            vec![format!("control-plane-node-stopped action.{stop}.night")],
            0
        )
    );
    assert_eq!(
        with(stop, json!({})),
        (vec![format!("machine-unknown action.{stop}.night")], 0)
    );
    assert_eq!(
        with("aws_ssm_send_command", json!({})),
        (
            vec!["not-judged action.aws_ssm_send_command.night".to_owned()],
            0
        )
    );
    assert_eq!(
        with("aws_cloudfront_create_invalidation", json!({})),
        (vec![], 1)
    );
}

#[test]
fn tags_that_a_machine_cannot_show_are_refused_before_the_apply() {
    let shows = |how: &str, tags: Value| json!({"id": "i-11", "tags": tags, "metadata_options": [{"instance_metadata_tags": how}]});
    let adopted = |how: &str, key: &str| {
        let (before, after) = (
            shows(how, json!({"a/b": "old"})),
            shows(how, json!({"a/b": "old", key: "master"})),
        );
        found(&[change(
            "aws_instance.k8s_master",
            &["update"],
            before,
            after,
        )])
    };
    assert_eq!(
        adopted("enabled", "quorate/role"),
        ["tag-refused aws_instance.k8s_master"]
    );
    assert_eq!(adopted("enabled", "quorate:role"), [""; 0]);
    assert_eq!(adopted("disabled", "quorate/role"), [""; 0]);
}

/// A plan with one finding, and its JSON. The `ü` in its tag shows whether the encoding was detected correctly.
fn sample() -> (TerraformPlan, String) {
    let before = json!({"id": "i-11", "tags": {"Name": "Büro"}});
    let all = [change(
        "aws_instance.k8s_master",
        &["delete"],
        before,
        Value::Null,
    )];
    (plan(&all), plan_text(&all))
}

#[test]
fn a_plan_is_read_however_it_was_saved() {
    let (expected, text) = sample();
    let pretty: Value = serde_json::from_str(&text).expect("JSON");
    let pretty = serde_json::to_string_pretty(&pretty).expect("JSON");
    let little =
        |text: &str| -> Vec<u8> { text.encode_utf16().flat_map(u16::to_le_bytes).collect() };
    let big = |text: &str| -> Vec<u8> { text.encode_utf16().flat_map(u16::to_be_bytes).collect() };
    let wrapped = format!(
        "[command]/opt/bin/terraform-bin show -json saved.plan\n{pretty}\n\n::debug::Terraform exited with code 0.\n"
    );
    let of_policy = json!({"spacelift": {"run": {"id": 1}}, "terraform": pretty.parse::<Value>().expect("JSON")});
    let as_text = json!({"stdout": text, "exitcode": 0});
    let marked = "\u{feff}".to_owned() + &text;
    for (how, bytes) in [
        ("plain", text.clone().into_bytes()),
        ("with a byte order mark", marked.clone().into_bytes()),
        ("with CR LF", pretty.replace('\n', "\r\n").into_bytes()),
        ("UTF-16, little endian", little(&marked)),
        ("UTF-16, big endian", big(&marked)),
        ("UTF-16 without a mark", little(&text)),
        ("between lines of CI", wrapped.clone().into_bytes()),
        (
            "the same with CR LF",
            wrapped.replace('\n', "\r\n").into_bytes(),
        ),
        ("in another object", of_policy.to_string().into_bytes()),
        (
            "as a text in another object",
            as_text.to_string().into_bytes(),
        ),
        ("in a list", format!("[{text}]").into_bytes()),
    ] {
        let read = TerraformPlan::parse(&bytes).unwrap_or_else(|error| panic!("{how}: {error}"));
        assert_eq!(read, expected, "{how}");
    }
}

#[test]
fn what_people_take_for_a_plan_is_named() {
    let (_, text) = sample();
    let log = "{\"@level\": \"info\", \"@message\": \"Terraform 1.9.8\", \"type\": \"version\"}\n"
        .repeat(3);
    for (given, expected) in [
        (log, "found the log of `terraform plan -json`"),
        (
            r#"{"format_version": "1.0", "values": {"root_module": {}}}"#.to_owned(),
            "found a state",
        ),
        (
            r#"{"version": 4, "serial": 7, "lineage": "x", "resources": []}"#.to_owned(),
            "found a state file",
        ),
        (String::new(), "found an empty file"),
        (format!("{text}\n{text}"), "found 2 plans in one file"),
        (text[..text.len() - 5].to_owned(), "the file is cut off"),
        (
            "\nTerraform will perform the following actions:\n\n  # aws_instance.a\n".to_owned(),
            "found a plan as `terraform plan` shows it to people",
        ),
        ("PK\u{3}\u{4}".to_owned(), "found a saved plan"),
    ] {
        let error = TerraformPlan::parse(given.as_bytes()).expect_err("no plan");
        let error = error.to_string();
        assert!(error.contains(expected), "{error}");
        assert!(error.contains("terraform show -json"), "{error}");
    }
    let legacy = text.replace('ü', "#").into_bytes();
    let legacy: Vec<u8> = legacy
        .into_iter()
        .map(|b| if b == b'#' { 0xfc } else { b })
        .collect();
    let error = TerraformPlan::parse(&legacy).expect_err("another encoding");
    assert!(
        error.to_string().contains("neither UTF-8 nor UTF-16"),
        "{error}"
    );
}

#[test]
fn machines_disks_and_networks_of_more_providers() {
    let of = |address: &str| {
        found(&[change(
            address,
            &["delete"],
            json!({"id": "1"}),
            Value::Null,
        )])
    };
    for (code, address) in [
        (
            "control-plane-node-destroyed",
            "aws_lightsail_instance.master",
        ),
        (
            "control-plane-node-destroyed",
            "google_compute_instance_from_template.master",
        ),
        (
            "control-plane-node-destroyed",
            "harvester_virtualmachine.master",
        ),
        ("control-plane-node-destroyed", "proxmox_lxc.master"),
        ("address-lost", "hcloud_server_network.master"),
        ("not-judged", "libvirt_volume.master"),
        ("not-judged", "google_compute_disk.etcd"),
        ("not-judged", "openstack_blockstorage_volume_v3.master"),
    ] {
        assert_eq!(of(address), [format!("{code} {address}")]);
    }
    assert_eq!(of("hcloud_volume.worker"), [""; 0]);
    assert_eq!(of("kubernetes_persistent_volume.controller"), [""; 0]);
}

fn destroyed(address: &str, before: Value) -> Value {
    change(address, &["delete"], before, Value::Null)
}

fn kept(address: &str, values: Value) -> Value {
    change(address, &["no-op"], values.clone(), values)
}

#[test]
fn parts_of_a_machine_without_a_role_are_errors() {
    for (code, address, before) in [
        (
            "machine-unknown",
            "aws_volume_attachment.one",
            json!({"instance_id": "i-11"}),
        ),
        ("not-judged", "aws_eip.one", json!({"instance": "i-11"})),
        (
            "not-judged",
            "aws_route53_record.one",
            json!({"name": "api.example.com", "records": ["10.0.0.11"]}),
        ),
    ] {
        let with = |name: &str| {
            found(&[
                destroyed(address, before.clone()),
                kept("aws_instance.cp", machine(name)),
            ])
        };
        assert_eq!(with("cp-1"), [format!("{code} {address}")]);
        assert_eq!(with("worker-1"), [""; 0], "{address}");
    }
}

#[test]
fn only_a_known_role_in_the_tag_overrides_the_name() {
    let of = |name: &str, role: &str| {
        let before = json!({"id": "i-11", "tags": {"quorate/role": role}});
        found(&[destroyed(&format!("aws_instance.{name}"), before)])
    };
    for role in ["control-plane", "controlPlane", "Master"] {
        assert_eq!(
            of("box", role),
            ["control-plane-node-destroyed aws_instance.box"]
        );
    }
    assert_eq!(
        of("master", "cp"),
        ["control-plane-node-destroyed aws_instance.master"]
    );
    assert_eq!(of("box", "cp"), ["machine-unknown aws_instance.box"]);
    assert_eq!(of("master", "worker"), [""; 0]);
}

#[test]
fn addresses_and_records_of_other_clouds_are_traced_to_their_machines() {
    let server =
        json!({"id": "42", "ipv4_address": "198.51.100.11", "network": [{"ip": "10.0.0.11"}]});
    for (address, before) in [
        (
            "cloudflare_record.api",
            json!({"name": "api", "content": "198.51.100.11"}),
        ),
        (
            "cloudflare_record.api",
            json!({"name": "api", "content": "10.0.0.11"}),
        ),
        ("hcloud_floating_ip.api", json!({"server_id": 42})),
    ] {
        let all = [
            destroyed(address, before),
            kept("hcloud_server.master", server.clone()),
        ];
        assert_eq!(found(&all), [format!("address-lost {address}")]);
    }
}

#[test]
fn an_unknown_type_with_the_name_of_a_control_plane_node_is_an_error() {
    let of = |address: &str| judged(&[destroyed(address, json!({"id": "1"}))]);
    for address in [
        "esxi_guest.k8s_master",
        "aws_cloudformation_stack.k8s_masters",
        "module.masters.aws_cloudformation_stack.this",
        "openstack_networking_port_v2.master",
    ] {
        assert_eq!(of(address), (vec![format!("not-judged {address}")], vec![]));
    }
    for address in [
        "esxi_guest.worker",
        "module.control_plane.aws_iam_instance_profile.master",
        "module.control_plane.aws_iam_role_policy_attachment.master",
        "module.control_plane.aws_route53_zone.private",
        "module.control_plane.aws_s3_bucket_versioning.this",
        "null_resource.master",
        "terraform_data.master",
        "local_file.master",
        "tls_private_key.master",
        "aws_db_instance.master",
        "helm_release.ingress_controller",
    ] {
        assert_eq!(of(address), (vec![], vec![address.to_owned()]));
    }
}
