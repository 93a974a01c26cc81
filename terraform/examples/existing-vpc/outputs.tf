output "quorate_cluster" {
  description = "The cluster as Quorate reads it."
  value       = module.control_plane.quorate_cluster
}

output "balancer_dns_name" {
  description = "Target of your DNS record for the endpoint."
  value       = module.control_plane.balancer_dns_name
}
