# One subnet across the zones, and the firewall rules of the machines.

resource "google_compute_network" "cluster" {
  name                    = var.name
  auto_create_subnetworks = false
}

resource "google_compute_subnetwork" "cluster" {
  name          = var.name
  network       = google_compute_network.cluster.id
  ip_cidr_range = var.network
}

resource "google_compute_firewall" "members" {
  name        = "${var.name}-members"
  network     = google_compute_network.cluster.id
  source_tags = [var.name]
  target_tags = [var.name]

  dynamic "allow" {
    for_each = module.cluster.member_ports
    content {
      protocol = allow.value.protocol
      ports    = [join("-", distinct([allow.value.from, allow.value.to]))]
    }
  }
}

resource "google_compute_firewall" "others" {
  for_each = {
    administrators = { from = [var.administrators], ports = values(module.cluster.administrator_ports) }
    clients        = { from = [var.clients], ports = [var.service_port] }
    # Google's health checks come from these ranges.
    balancer = { from = ["35.191.0.0/16", "130.211.0.0/22"], ports = [module.cluster.health_port] }
  }
  name          = "${var.name}-${each.key}"
  network       = google_compute_network.cluster.id
  source_ranges = each.value.from
  target_tags   = [var.name]

  allow {
    protocol = "tcp"
    ports    = each.value.ports
  }
}
