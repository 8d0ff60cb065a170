variable "environment" {
  description = "What the cluster is for; part of all names."
  type        = string
}

variable "zones" {
  description = "Three availability zones of the region."
  type        = list(string)
}

variable "kubernetes_version" {
  description = "The version of Kubernetes; 1.30 is the oldest that runs the manifests."
  type        = string
  default     = "1.35"
}

variable "instance_type" {
  description = "The machines. A node of kvorum wants one core, 2 GiB of memory, and a disk that syncs quickly."
  type        = string
}

variable "machines_per_zone" {
  description = "How many machines a zone has at most; Cluster Autoscaler decides how many there are."
  type        = number
}

variable "nat_gateway_per_zone" {
  description = "Whether a zone keeps its way out when another one fails. One gateway for all costs a third."
  type        = bool
}

variable "api_clients" {
  description = "The networks that may reach the API of Kubernetes from outside the VPC; none closes it."
  type        = list(string)
}

variable "clients" {
  description = "The networks that may reach kvorum through the public load balancer; none closes it."
  type        = list(string)
}

variable "protected" {
  description = "Whether the load balancer and the cluster refuse to be deleted."
  type        = bool
}
