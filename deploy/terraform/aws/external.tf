# For clients that reach only the load balancer: each node gets its own port there, and advertises it to these clients.

locals {
  external_ports     = { for k in keys(local.nodes) : k => var.external.first_port + tonumber(k) - 1 if var.external != null }
  external_addresses = { for k, port in local.external_ports : k => "${coalesce(var.external.host, aws_lb.this.dns_name)}:${port}" }
  external_settings  = { for k, address in local.external_addresses : k => { advertise-external = address } }
}

resource "aws_lb_target_group" "external" {
  for_each             = local.external_ports
  name                 = "${var.name}-${each.key}-${each.value}"
  port                 = each.value
  protocol             = "TCP"
  vpc_id               = local.vpc_id
  deregistration_delay = 30
  health_check {
    protocol            = "TCP"
    interval            = 10
    healthy_threshold   = 2
    unhealthy_threshold = 2
  }
  tags = var.tags
}

resource "aws_lb_listener" "external" {
  for_each          = local.external_ports
  load_balancer_arn = aws_lb.this.arn
  port              = each.value
  protocol          = "TCP"
  default_action {
    type             = "forward"
    target_group_arn = aws_lb_target_group.external[each.key].arn
  }
  tags = var.tags
  lifecycle {
    replace_triggered_by = [aws_lb_target_group.external[each.key].port] # AWS deletes no target group that is in use
  }
}

resource "aws_lb_target_group_attachment" "external" {
  for_each         = local.external_ports
  target_group_arn = aws_lb_target_group.external[each.key].arn
  target_id        = aws_instance.node[each.key].id
}

resource "aws_vpc_security_group_ingress_rule" "external_clients" {
  for_each          = var.external == null ? toset([]) : local.client_cidrs
  security_group_id = aws_security_group.balancer.id
  description       = "Outside clients"
  ip_protocol       = "tcp"
  from_port         = var.external.first_port
  to_port           = var.external.first_port + var.nodes - 1
  cidr_ipv4         = each.value
}

resource "aws_vpc_security_group_egress_rule" "external_nodes" {
  for_each                     = local.external_ports
  security_group_id            = aws_security_group.balancer.id
  description                  = "Node ${each.key}, for outside clients"
  ip_protocol                  = "tcp"
  from_port                    = each.value
  to_port                      = each.value
  referenced_security_group_id = aws_security_group.nodes.id
}

resource "aws_vpc_security_group_ingress_rule" "external_balancer" {
  for_each                     = local.external_ports
  security_group_id            = aws_security_group.nodes.id
  description                  = "Load balancer, for outside clients"
  ip_protocol                  = "tcp"
  from_port                    = each.value
  to_port                      = each.value
  referenced_security_group_id = aws_security_group.balancer.id
}
