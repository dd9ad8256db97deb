# Havre on Azure: two nodes and a witness in three zones, behind an internal load balancer.
# Validated against the provider, never applied: see ../README.md.

terraform {
  required_version = ">= 1.6"
  required_providers {
    azurerm = {
      source  = "hashicorp/azurerm"
      version = "~> 4.74"
    }
  }
}

variable "subscription_id" {
  description = "The subscription in which all resources are created."
  type        = string
}

variable "node_size" {
  description = "The machine type of both nodes."
  type        = string
  default     = "Standard_D2s_v5"
}

variable "witness_size" {
  description = "The machine type of the witness."
  type        = string
  default     = "Standard_B2ts_v2"
}

provider "azurerm" {
  subscription_id = var.subscription_id
  features {}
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
  value       = "${azurerm_lb.service.private_ip_address}:${var.service_port}"
}

output "ssh" {
  description = "Where administrators log in."
  value = {
    for name, public in azurerm_public_ip.machine : name => "debian@${public.ip_address}"
  }
}
