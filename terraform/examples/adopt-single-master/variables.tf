variable "region" {
  description = "AWS region."
  type        = string
  default     = "eu-central-1"
}

variable "name" {
  description = "New name of the cluster. Derived names must not collide with the old security groups: `k8s` would produce `k8s-master`."
  type        = string
  default     = "prod"
}

variable "old_ami_id" {
  description = "Image of the existing machines. A change replaces the worker."
  type        = string
}

variable "ami_id" {
  description = "Image of new machines."
  type        = string
}

variable "key_name" {
  description = "EC2 key pair of new machines."
  type        = string
  default     = null
}

variable "endpoint_host" {
  description = "New DNS name of the API."
  type        = string
  default     = "api.prod.internal"
}

variable "protection" {
  description = "Termination protection of control-plane nodes and deletion protection of the load balancer. Apply with `false` once before `terraform destroy`."
  type        = bool
  default     = true
}
