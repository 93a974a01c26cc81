locals {
  masters_out = [
    for name in sort(keys(local.masters)) : {
      name           = name
      instance_id    = aws_instance.k8s_master[name].id
      address        = aws_instance.k8s_master[name].private_ip
      zone           = aws_instance.k8s_master[name].availability_zone
      etcd_volume_id = try(aws_ebs_volume.etcd[name].id, null)
      adopted        = local.masters[name].adopted != null
      leaving        = local.masters[name].leaving
    }
  ]
  # Ordered by number, so that w-10 comes after w-9.
  workers_out = [
    for name in local.worker_names : {
      name        = name
      instance_id = aws_instance.k8s_worker[name].id
      address     = aws_instance.k8s_worker[name].private_ip
      zone        = aws_instance.k8s_worker[name].availability_zone
    }
  ]
  balancer_addresses = merge(var.balancer_private_ips, { for zone, address in aws_eip.balancer : zone => address.public_ip })
}

output "quorate_cluster" {
  description = "Description of the cluster, and the only output that Quorate reads. `version` changes when a key is removed or changes its meaning, but not when one is added."
  value = {
    version = 1
    name    = var.name
    endpoint = {
      host = var.endpoint_host
      port = 6443
      balancer = {
        kind             = "nlb"
        arn              = aws_lb.api.arn
        target_group_arn = aws_lb_target_group.api.arn
        dns_name         = aws_lb.api.dns_name
        zone_id          = aws_lb.api.zone_id
        public           = var.endpoint_public
        addresses        = local.balancer_addresses
      }
    }
    masters = local.masters_out
    workers = local.workers_out
  }
}

output "control_plane_nodes" {
  description = "Control-plane nodes: name, instance ID, private address, zone, etcd volume."
  value       = local.masters_out
}

output "masters" {
  description = "Earlier name of `control_plane_nodes`."
  value       = local.masters_out
}

output "workers" {
  description = "Workers: name, instance ID, private address, zone."
  value       = local.workers_out
}

output "balancer_dns_name" {
  description = "DNS name that AWS assigned to the load balancer. Point your DNS record to it. Never use it in certificates or kubeconfigs."
  value       = aws_lb.api.dns_name
}

output "balancer_zone_id" {
  description = "Route 53 zone ID of the load balancer, for an alias record."
  value       = aws_lb.api.zone_id
}

output "balancer_addresses" {
  description = "Static addresses of the load balancer by zone, if configured."
  value       = local.balancer_addresses
}

output "target_group_arn" {
  description = "Target group in which the control-plane nodes are registered."
  value       = aws_lb_target_group.api.arn
}

output "security_group_ids" {
  description = "The module's security groups, with the keys `balancer`, `master`, `worker` and `node`. A worker created outside the module needs `worker` and `node`."
  value       = local.groups
}

output "private_zone_id" {
  description = "The new private zone, with `dns = \"private_zone\"`."
  value       = one(aws_route53_zone.private[*].zone_id)
}

output "backup_url" {
  description = "With `backup_bucket`: the value of `backups.s3` in the cluster file, and of `--s3` in `quorate backup`."
  value       = one([for bucket in aws_s3_bucket.backups : "s3://${bucket.bucket}/${var.backup_bucket.prefix}?region=${bucket.region}"])
}

output "backup_policy" {
  description = "With `backup_bucket`: the IAM policy that allows uploads, as JSON. The module's role has it already. Add it to the role of an adopted machine."
  value       = one(aws_iam_role_policy.backups[*].policy)
}
