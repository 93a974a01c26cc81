//! Classifies the resource types of all clouds by their purpose in a cluster. Start at [`Class::of`].

/// The class of a resource type. `terraform.rs` has exact rules for some types of AWS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// One machine.
    Machine,
    /// A resource that creates and terminates machines itself, or a template for such machines.
    Group,
    /// An address or a network interface of a machine.
    Address,
    /// A disk of a machine, or its attachment.
    Disk,
    /// A DNS record.
    Record,
    /// A load balancer, a firewall or a part of one. Clients may need it to reach the API.
    Network,
    /// Any other type.
    Other,
}

/// The last words of types that are a single machine. A version such as `_v2` after them is ignored.
const MACHINES: [&str; 11] = [
    "server",
    "instance",
    "vm",
    "machine",
    "droplet",
    "qemu",
    "device",
    "container",
    "linode",
    "lxc",
    "virtualmachine",
];

/// Types that are a single machine, and that `MACHINES` does not cover.
const MACHINE_TYPES: [&str; 6] = [
    "aws_instance",
    "aws_spot_instance_request",
    "aws_lightsail_instance",
    "google_compute_instance_from_template",
    "google_compute_instance_from_machine_image",
    "libvirt_domain",
];

/// The endings of types that are a disk of a machine, or attach one.
const DISKS: [&str; 5] = [
    "_volume",
    "_volume_attach",
    "_volume_attachment",
    "_disk",
    "_disk_attachment",
];

/// Words in types whose last word is in `MACHINES`, but which hold data or settings, such as `google_sql_database_instance`.
const SERVICES: [&str; 21] = [
    "sql",
    "db",
    "database",
    "redis",
    "cache",
    "mongo",
    "bigtable",
    "spanner",
    "filestore",
    "kvstore",
    "elastic",
    "kafka",
    "search",
    "notebook",
    "looker",
    "apigee",
    "docker",
    "iot",
    "dns",
    "azuread",
    "storage",
];

const GROUPS: [&str; 10] = [
    "autoscaling_group",
    "scaling_group",
    "autoscaler",
    "scale_set",
    "instance_group",
    "instance_pool",
    "instance_template",
    "launch_template",
    "launch_configuration",
    "fleet",
];

const ADDRESSES: [&str; 10] = [
    "eip",
    "floating_ip",
    "floatingip",
    "public_ip",
    "reserved_ip",
    "primary_ip",
    "elastic_ip",
    "compute_address",
    "network_interface",
    "server_network",
];

const WAYS: [&str; 10] = [
    "load_balancer",
    "loadbalancer",
    "_lb",
    "_elb",
    "_alb",
    "forwarding_rule",
    "firewall",
    "security_group",
    "secgroup",
    "network_acl",
];

/// Providers that manage no machines.
const PROVIDERS_WITHOUT_MACHINES: &str = "null terraform local tls random time helm kubernetes kubectl github gitlab vault datadog grafana";

/// Whole words in types that hold permissions, keys, data or monitoring settings.
const SETTINGS: &str = "iam role policy key keypair kms secret secretsmanager certificate acm ssm s3 bucket rds snapshot ami image zone tag \
                        cloudwatch alarm log sns sqs";

/// Whether a type of [`Class::Other`] is known to be neither a machine nor a part of one.
pub(crate) fn is_no_machine(kind: &str) -> bool {
    let among = |list: &str, word: &str| list.split_whitespace().any(|known| known == word);
    let provider = kind.split('_').next().unwrap_or_default();
    among(PROVIDERS_WITHOUT_MACHINES, provider)
        || kind.split('_').any(|word| among(SETTINGS, word))
        || SERVICES.iter().any(|word| kind.contains(word))
}

impl Class {
    pub(crate) fn of(kind: &str) -> Self {
        let has = |words: &[&str]| words.iter().any(|word| kind.contains(word));
        if MACHINE_TYPES.contains(&kind) {
            return Self::Machine;
        }
        if has(&GROUPS) {
            return Self::Group;
        }
        if has(&["record", "rrset"]) && !kind.contains("recorder") {
            return Self::Record;
        }
        if has(&ADDRESSES) {
            return Self::Address;
        }
        if has(&WAYS) {
            return Self::Network;
        }
        let versionless = kind.trim_end_matches(|c: char| c.is_ascii_digit());
        let versionless = versionless.strip_suffix("_v").unwrap_or(kind);
        if DISKS.iter().any(|end| versionless.ends_with(*end)) && !has(&["kubernetes_", "docker_"])
        {
            return Self::Disk;
        }
        let last = versionless.rsplit('_').next().unwrap_or_default();
        // AWS has many other types that end like machines. The types of its machines are listed above.
        match MACHINES.contains(&last) && !kind.starts_with("aws_") && !has(&SERVICES) {
            true => Self::Machine,
            false => Self::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_of_many_clouds() {
        for (class, kinds) in [
            (
                Class::Machine,
                "aws_instance hcloud_server openstack_compute_instance_v2 google_compute_instance azurerm_linux_virtual_machine \
                 azurerm_virtual_machine vsphere_virtual_machine proxmox_vm_qemu proxmox_virtual_environment_vm digitalocean_droplet \
                 linode_instance vultr_instance scaleway_instance_server exoscale_compute_instance oci_core_instance libvirt_domain \
                 equinix_metal_device upcloud_server ionoscloud_server yandex_compute_instance alicloud_instance incus_instance \
                 xenorchestra_vm nutanix_virtual_machine aws_spot_instance_request",
            ),
            (
                Class::Group,
                "aws_autoscaling_group aws_launch_template aws_launch_configuration aws_ec2_fleet aws_spot_fleet_request \
                 google_compute_instance_group_manager google_compute_instance_template azurerm_linux_virtual_machine_scale_set",
            ),
            (
                Class::Address,
                "aws_eip aws_eip_association aws_network_interface hcloud_floating_ip openstack_networking_floatingip_v2 \
                 azurerm_public_ip google_compute_address digitalocean_reserved_ip",
            ),
            (
                Class::Record,
                "aws_route53_record cloudflare_record cloudflare_dns_record google_dns_record_set azurerm_private_dns_a_record \
                 digitalocean_record openstack_dns_recordset_v2",
            ),
            (
                Class::Network,
                "hcloud_load_balancer hcloud_firewall azurerm_lb google_compute_forwarding_rule openstack_lb_loadbalancer_v2 aws_elb \
                 openstack_networking_secgroup_rule_v2",
            ),
            (
                Class::Other,
                "aws_db_instance aws_s3_bucket aws_rds_cluster_instance google_sql_database_instance google_redis_instance \
                 azurerm_mssql_server azurerm_postgresql_flexible_server aws_iam_role null_resource aws_config_configuration_recorder \
                 hcloud_ssh_key aws_transfer_server docker_container azurerm_redis_cache",
            ),
        ] {
            for kind in kinds.split_whitespace() {
                assert_eq!(Class::of(kind), class, "{kind}");
            }
        }
    }
}
