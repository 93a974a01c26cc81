output "master_address" {
  description = "The old endpoint: the control-plane node's address."
  value       = aws_instance.k8s_master.private_ip
}
