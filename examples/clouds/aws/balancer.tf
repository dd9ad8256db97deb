# A Network Load Balancer that sends clients to the nodes that pass Havre's health check.

resource "aws_lb" "service" {
  name               = var.name
  load_balancer_type = "network"
  internal           = true
  subnets            = [for name in keys(module.cluster.nodes) : aws_subnet.zone[name].id]
  security_groups    = [aws_security_group.balancer.id]

  # Clients that use the balancer's address in the secondary's zone must also reach the primary.
  enable_cross_zone_load_balancing = true
}

resource "aws_lb_target_group" "nodes" {
  name     = var.name
  vpc_id   = aws_vpc.cluster.id
  protocol = "TCP"
  port     = var.service_port

  health_check {
    protocol            = "HTTP"
    port                = module.cluster.health_port
    path                = "/health/${var.module_name}"
    matcher             = "200"
    interval            = 5
    timeout             = 3
    healthy_threshold   = 2
    unhealthy_threshold = 2
  }

  # The balancer closes the connections to a failed node, because a node without power cannot.
  target_health_state {
    enable_unhealthy_connection_termination = true
  }
}

resource "aws_lb_target_group_attachment" "node" {
  for_each         = module.cluster.nodes
  target_group_arn = aws_lb_target_group.nodes.arn
  target_id        = aws_instance.machine[each.key].id
}

resource "aws_lb_listener" "service" {
  load_balancer_arn = aws_lb.service.arn
  protocol          = "TCP"
  port              = var.service_port

  default_action {
    type             = "forward"
    target_group_arn = aws_lb_target_group.nodes.arn
  }
}

resource "aws_security_group" "balancer" {
  name   = "${var.name}-balancer"
  vpc_id = aws_vpc.cluster.id
}

resource "aws_vpc_security_group_ingress_rule" "clients" {
  security_group_id = aws_security_group.balancer.id
  cidr_ipv4         = var.clients
  ip_protocol       = "tcp"
  from_port         = var.service_port
  to_port           = var.service_port
}

resource "aws_vpc_security_group_egress_rule" "balancer" {
  security_group_id            = aws_security_group.balancer.id
  referenced_security_group_id = aws_security_group.machines.id
  ip_protocol                  = "-1"
}
