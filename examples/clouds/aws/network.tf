# A subnet in each zone, and the firewall rules of the machines.

resource "aws_vpc" "cluster" {
  cidr_block = var.network
  tags       = { Name = var.name }
}

resource "aws_subnet" "zone" {
  for_each                = module.cluster.machines
  vpc_id                  = aws_vpc.cluster.id
  availability_zone       = each.value.zone
  cidr_block              = each.value.subnet
  map_public_ip_on_launch = true
  tags                    = { Name = "${var.name}-${each.key}" }
}

resource "aws_internet_gateway" "cluster" {
  vpc_id = aws_vpc.cluster.id
}

resource "aws_route" "internet" {
  route_table_id         = aws_vpc.cluster.main_route_table_id
  destination_cidr_block = "0.0.0.0/0"
  gateway_id             = aws_internet_gateway.cluster.id
}

resource "aws_security_group" "machines" {
  name   = "${var.name}-machines"
  vpc_id = aws_vpc.cluster.id
}

resource "aws_vpc_security_group_ingress_rule" "members" {
  for_each                     = module.cluster.member_ports
  description                  = each.key
  security_group_id            = aws_security_group.machines.id
  referenced_security_group_id = aws_security_group.machines.id
  ip_protocol                  = each.value.protocol
  from_port                    = each.value.from
  to_port                      = each.value.to
}

resource "aws_vpc_security_group_ingress_rule" "administrators" {
  for_each          = module.cluster.administrator_ports
  description       = each.key
  security_group_id = aws_security_group.machines.id
  cidr_ipv4         = var.administrators
  ip_protocol       = "tcp"
  from_port         = each.value
  to_port           = each.value
}

resource "aws_vpc_security_group_ingress_rule" "balancer" {
  for_each                     = { service = var.service_port, health = module.cluster.health_port }
  description                  = each.key
  security_group_id            = aws_security_group.machines.id
  referenced_security_group_id = aws_security_group.balancer.id
  ip_protocol                  = "tcp"
  from_port                    = each.value
  to_port                      = each.value
}

resource "aws_vpc_security_group_egress_rule" "machines" {
  security_group_id = aws_security_group.machines.id
  cidr_ipv4         = "0.0.0.0/0"
  ip_protocol       = "-1"
}
