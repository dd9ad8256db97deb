# The variables that all examples share. Each cloud's folder has a symbolic link to this file.

variable "name" {
  description = "The prefix of all resource names: lower-case letters, digits and hyphens."
  type        = string
  default     = "havre"
}

variable "region" {
  description = "A region with at least three zones."
  type        = string
}

variable "zones" {
  description = "The zones of node1, node2 and the witness."
  type        = list(string)
}

variable "module_name" {
  description = "The Havre module whose health the load balancer checks."
  type        = string
}

variable "service_port" {
  description = "The TCP port of the application."
  type        = number
}

variable "administrators" {
  description = "The CIDR range from which SSH and the console may be reached, such as 203.0.113.7/32."
  type        = string
}

variable "ssh_public_key" {
  description = "The SSH public key, in the format of authorized_keys."
  type        = string
}

variable "network" {
  description = "The CIDR range of the new network."
  type        = string
  default     = "10.80.0.0/24"
}

variable "clients" {
  description = "The CIDR range from which the application may be reached."
  type        = string
  default     = "10.0.0.0/8"
}

variable "disk_gb" {
  description = "Size of a node's disk, which holds the system and the replicated directories."
  type        = number
  default     = 64
}
