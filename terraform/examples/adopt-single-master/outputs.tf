# The module's output only contains workers that the module created. Quorate also has to switch the old worker to the load balancer, and refuses to
# convert a cluster with a node that is missing here. `name` is the name of the Kubernetes node.
output "quorate_cluster" {
  description = "The cluster as Quorate reads it."
  value = merge(module.control_plane.quorate_cluster, {
    workers = concat(module.control_plane.quorate_cluster.workers, [{
      name        = "k8s-worker"
      instance_id = aws_instance.k8s_worker.id
      address     = aws_instance.k8s_worker.private_ip
      zone        = aws_instance.k8s_worker.availability_zone
    }])
  })
}

output "master_address" {
  description = "The old endpoint, while it is in use: the first control-plane node's address."
  value       = one([for master in module.control_plane.control_plane_nodes : master.address if master.name == "k8s-master"])
}
