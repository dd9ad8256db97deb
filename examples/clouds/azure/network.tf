# One subnet across the zones, and the firewall rules of the machines.

resource "azurerm_resource_group" "cluster" {
  name     = var.name
  location = var.region
}

resource "azurerm_virtual_network" "cluster" {
  name                = var.name
  resource_group_name = azurerm_resource_group.cluster.name
  location            = var.region
  address_space       = [var.network]
}

resource "azurerm_subnet" "cluster" {
  name                 = var.name
  resource_group_name  = azurerm_resource_group.cluster.name
  virtual_network_name = azurerm_virtual_network.cluster.name
  address_prefixes     = [var.network]
}

resource "azurerm_network_security_group" "machines" {
  name                = var.name
  resource_group_name = azurerm_resource_group.cluster.name
  location            = var.region
}

resource "azurerm_network_security_rule" "members" {
  for_each                    = module.cluster.member_ports
  name                        = "members-${each.key}"
  resource_group_name         = azurerm_resource_group.cluster.name
  network_security_group_name = azurerm_network_security_group.machines.name
  priority                    = 100 + index(keys(module.cluster.member_ports), each.key)
  direction                   = "Inbound"
  access                      = "Allow"
  protocol                    = title(each.value.protocol)
  source_address_prefixes     = [for machine in module.cluster.machines : machine.address]
  source_port_range           = "*"
  destination_address_prefix  = "*"
  destination_port_range      = join("-", distinct([each.value.from, each.value.to]))
}

resource "azurerm_network_security_rule" "others" {
  for_each = {
    administrators = { priority = 200, from = var.administrators, ports = values(module.cluster.administrator_ports) }
    clients        = { priority = 201, from = var.clients, ports = [var.service_port] }
    balancer       = { priority = 202, from = "AzureLoadBalancer", ports = [module.cluster.health_port] }
  }
  name                        = each.key
  resource_group_name         = azurerm_resource_group.cluster.name
  network_security_group_name = azurerm_network_security_group.machines.name
  priority                    = each.value.priority
  direction                   = "Inbound"
  access                      = "Allow"
  protocol                    = "Tcp"
  source_address_prefix       = each.value.from
  source_port_range           = "*"
  destination_address_prefix  = "*"
  destination_port_ranges     = each.value.ports
}

# Deny all other traffic, because Azure's default rules open every port to the whole network.
resource "azurerm_network_security_rule" "nobody_else" {
  name                        = "nobody-else"
  resource_group_name         = azurerm_resource_group.cluster.name
  network_security_group_name = azurerm_network_security_group.machines.name
  priority                    = 4000
  direction                   = "Inbound"
  access                      = "Deny"
  protocol                    = "*"
  source_address_prefix       = "*"
  source_port_range           = "*"
  destination_address_prefix  = "*"
  destination_port_range      = "*"
}
