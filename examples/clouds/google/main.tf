# Havre on Google Cloud: two nodes and a witness in three zones, behind an internal load balancer.
# Validated against the provider, never applied: see ../README.md.

terraform {
  required_version = ">= 1.6"
  required_providers {
    google = {
      source  = "hashicorp/google"
      version = "~> 7.33"
    }
  }
}

variable "project" {
  description = "The project in which all resources are created."
  type        = string
}

variable "node_size" {
  description = "The machine type of both nodes."
  type        = string
  default     = "n2-standard-2"
}

variable "witness_size" {
  description = "The machine type of the witness."
  type        = string
  default     = "e2-micro"
}

provider "google" {
  project = var.project
  region  = var.region
}

module "cluster" {
  source  = "../cluster"
  network = var.network
  zones   = var.zones
}

output "cluster_xml" {
  description = "For `havre cluster init --config`."
  value       = module.cluster.cluster_xml
}

output "service" {
  description = "Where clients connect."
  value       = "${google_compute_forwarding_rule.service.ip_address}:${var.service_port}"
}

output "ssh" {
  description = "Where administrators log in."
  value = {
    for name, machine in google_compute_instance.machine :
    name => "debian@${machine.network_interface[0].access_config[0].nat_ip}"
  }
}
