# The definitions that all clouds share: machines, addresses, Havre's ports, and cluster.xml.

variable "network" {
  type = string
  validation {
    condition     = can(cidrnetmask(var.network)) && can(cidrhost(var.network, 255))
    error_message = "The network must be an IPv4 range of /24 or larger, such as 10.80.0.0/24."
  }
}

variable "zones" {
  type = list(string)
  validation {
    condition     = length(var.zones) == 3 && length(distinct(var.zones)) == 3
    error_message = "Name three different zones: the loss of a zone with two of the machines stops the application."
  }
}

locals {
  # Each of the three machines gets a quarter of the network. The last quarter is free for clients.
  machines = {
    for index, name in ["node1", "node2", "witness"] : name => {
      zone    = var.zones[index]
      subnet  = cidrsubnet(var.network, 2, index)
      address = cidrhost(cidrsubnet(var.network, 2, index), 10)
    }
  }
}

output "machines" {
  value = local.machines
}

output "nodes" {
  value = { for name, machine in local.machines : name => machine if name != "witness" }
}

output "member_ports" {
  description = "Open between the three machines."
  value = {
    witness     = { protocol = "udp", from = 4799, to = 4799 }
    heartbeats  = { protocol = "udp", from = 4800, to = 4800 }
    replication = { protocol = "tcp", from = 5600, to = 7644 } # module ids 1 to 512
    health      = { protocol = "tcp", from = 9010, to = 9010 }
    setup       = { protocol = "tcp", from = 9452, to = 9452 }
    commands    = { protocol = "tcp", from = 9453, to = 9453 }
  }
}

output "administrator_ports" {
  value = { ssh = 22, console = 9452 }
}

output "health_port" {
  value = 9010
}

output "cluster_xml" {
  value = templatefile(
    "${path.module}/cluster.xml.tftpl",
    { for name, machine in local.machines : name => machine.address }
  )
}
