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
  default     = "five"
}

variable "protection" {
  description = "Termination protection of control-plane nodes and deletion protection of the load balancer. Apply with `false` once before `terraform destroy`."
  type        = bool
  default     = true
}
