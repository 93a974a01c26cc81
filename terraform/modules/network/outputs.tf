output "vpc_id" {
  description = "ID of the VPC, new or existing."
  value       = local.vpc_id
}

output "private_subnet_ids" {
  description = "Private subnets by zone. Pass them to the `control-plane` module as `subnet_ids`."
  value       = local.private_subnet_ids
}

output "public_subnet_ids" {
  description = "Public subnets by zone, for an internet-facing load balancer."
  value       = local.public_subnet_ids
}

output "nat_public_ips" {
  description = "Public addresses of a new VPC's NAT gateways, by zone. Nodes connect from these addresses, so an internet-facing load balancer must allow them."
  value       = { for zone, address in aws_eip.nat : zone => address.public_ip }
}
