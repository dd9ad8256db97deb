# An internal passthrough balancer that sends clients to the nodes that pass Havre's health check.
# Packets keep the balancer's address as their destination, so the application must listen on all
# addresses.

resource "google_compute_instance_group" "node" {
  for_each  = module.cluster.nodes
  name      = "${var.name}-${each.key}"
  zone      = each.value.zone
  instances = [google_compute_instance.machine[each.key].self_link]
}

resource "google_compute_region_health_check" "health" {
  name                = var.name
  check_interval_sec  = 2
  timeout_sec         = 2
  healthy_threshold   = 1
  unhealthy_threshold = 2

  http_health_check {
    port         = module.cluster.health_port
    request_path = "/health/${var.module_name}"
  }
}

resource "google_compute_region_backend_service" "nodes" {
  name                  = var.name
  load_balancing_scheme = "INTERNAL"
  protocol              = "TCP"
  health_checks         = [google_compute_region_health_check.health.id]

  dynamic "backend" {
    for_each = google_compute_instance_group.node
    content {
      group          = backend.value.self_link
      balancing_mode = "CONNECTION"
    }
  }

  # Connections to a failed node are sent to the other node, which resets them.
  connection_tracking_policy {
    connection_persistence_on_unhealthy_backends = "NEVER_PERSIST"
  }
}

resource "google_compute_forwarding_rule" "service" {
  name                  = var.name
  load_balancing_scheme = "INTERNAL"
  backend_service       = google_compute_region_backend_service.nodes.id
  subnetwork            = google_compute_subnetwork.cluster.id
  ip_address            = cidrhost(var.network, 20)
  ip_protocol           = "TCP"
  ports                 = [var.service_port]
}
