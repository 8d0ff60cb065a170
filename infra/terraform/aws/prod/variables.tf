variable "api_clients" {
  description = "The networks from which you use kubectl, such as [\"203.0.113.7/32\"]; none if you are in the VPC."
  type        = list(string)
  default     = []
}

variable "clients" {
  description = "The networks from which programs outside the VPC use kvorum, such as [\"198.51.100.0/24\"]."
  type        = list(string)
  default     = []
}
