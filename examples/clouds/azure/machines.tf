# Three Debian machines with fixed addresses.

resource "azurerm_public_ip" "machine" {
  for_each            = module.cluster.machines
  name                = "${var.name}-${each.key}"
  resource_group_name = azurerm_resource_group.cluster.name
  location            = var.region
  zones               = [each.value.zone]
  sku                 = "Standard"
  allocation_method   = "Static"
}

resource "azurerm_network_interface" "machine" {
  for_each            = module.cluster.machines
  name                = "${var.name}-${each.key}"
  resource_group_name = azurerm_resource_group.cluster.name
  location            = var.region

  ip_configuration {
    name                          = "cluster"
    subnet_id                     = azurerm_subnet.cluster.id
    private_ip_address_allocation = "Static"
    private_ip_address            = each.value.address
    public_ip_address_id          = azurerm_public_ip.machine[each.key].id
  }
}

resource "azurerm_network_interface_security_group_association" "machine" {
  for_each                  = module.cluster.machines
  network_interface_id      = azurerm_network_interface.machine[each.key].id
  network_security_group_id = azurerm_network_security_group.machines.id
}

resource "azurerm_linux_virtual_machine" "machine" {
  for_each              = module.cluster.machines
  name                  = "${var.name}-${each.key}"
  resource_group_name   = azurerm_resource_group.cluster.name
  location              = var.region
  zone                  = each.value.zone
  size                  = each.key == "witness" ? var.witness_size : var.node_size
  network_interface_ids = [azurerm_network_interface.machine[each.key].id]
  admin_username        = "debian"

  admin_ssh_key {
    username   = "debian"
    public_key = var.ssh_public_key
  }

  os_disk {
    storage_account_type = "Premium_LRS"
    disk_size_gb         = each.key == "witness" ? 30 : var.disk_gb
    caching              = "ReadOnly" # a write cache would be lost if the host failed
  }

  source_image_reference {
    publisher = "Debian"
    offer     = "debian-13"
    sku       = "13-gen2"
    version   = "latest"
  }

  # Replacing the machines would delete both copies of the data at once.
  lifecycle {
    prevent_destroy = true
  }
}
