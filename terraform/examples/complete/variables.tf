variable "region" {
  description = "AWS region."
  type        = string
  default     = "eu-central-1"
}

variable "zones" {
  description = "Three availability zones of the region. Listed explicitly, so that no machine moves when AWS adds a zone."
  type        = list(string)
  default     = ["eu-central-1a", "eu-central-1b", "eu-central-1c"]
}

variable "name" {
  description = "Name of the cluster."
  type        = string
  default     = "demo"
}

variable "key_name" {
  description = "EC2 key pair for SSH access."
  type        = string
  default     = null
}

variable "operator_cidrs" {
  description = "Source networks of operators, as seen by the machines: a VPN, a bastion's subnet, a peered network."
  type        = map(string)
  default     = {}
}

variable "protection" {
  description = "Termination protection of control-plane nodes and deletion protection of the load balancer. Apply with `false` once before `terraform destroy`."
  type        = bool
  default     = true
}
