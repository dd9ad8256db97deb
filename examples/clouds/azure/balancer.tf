# A Standard Load Balancer that sends clients to the nodes that pass Havre's health check.
# It does not close the connections to a failed node, so clients need a timeout or TCP keepalive.

resource "azurerm_lb" "service" {
  name                = var.name
  resource_group_name = azurerm_resource_group.cluster.name
  location            = var.region
  sku                 = "Standard"

  frontend_ip_configuration {
    name                          = "service"
    zones                         = var.zones
    subnet_id                     = azurerm_subnet.cluster.id
    private_ip_address_allocation = "Static"
    private_ip_address            = cidrhost(var.network, 20)
  }
}

resource "azurerm_lb_backend_address_pool" "nodes" {
  name            = "nodes"
  loadbalancer_id = azurerm_lb.service.id
}

resource "azurerm_network_interface_backend_address_pool_association" "node" {
  for_each                = module.cluster.nodes
  network_interface_id    = azurerm_network_interface.machine[each.key].id
  ip_configuration_name   = "cluster"
  backend_address_pool_id = azurerm_lb_backend_address_pool.nodes.id
}

resource "azurerm_lb_probe" "health" {
  name                = "health"
  loadbalancer_id     = azurerm_lb.service.id
  protocol            = "Http"
  port                = module.cluster.health_port
  request_path        = "/health/${var.module_name}"
  interval_in_seconds = 5
  probe_threshold     = 2
}

resource "azurerm_lb_rule" "service" {
  name                           = "service"
  loadbalancer_id                = azurerm_lb.service.id
  frontend_ip_configuration_name = "service"
  protocol                       = "Tcp"
  frontend_port                  = var.service_port
  backend_port                   = var.service_port
  backend_address_pool_ids       = [azurerm_lb_backend_address_pool.nodes.id]
  probe_id                       = azurerm_lb_probe.health.id
  tcp_reset_enabled              = true
}
