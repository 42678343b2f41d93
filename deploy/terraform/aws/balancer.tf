# The load balancer gives clients one address at which at least one node answers. From there, they find the nodes by themselves.

resource "aws_lb" "this" {
  name               = var.name
  load_balancer_type = "network"
  internal           = true
  subnets            = [for s in local.subnets : s.id]
  security_groups    = [aws_security_group.balancer.id]
  tags               = var.tags

  enable_cross_zone_load_balancing = var.external != null # the port of a node must work in every zone
}

# A node opens its port when it has recovered its data, so a TCP connection is a sufficient health check.
resource "aws_lb_target_group" "this" {
  name                 = var.name
  port                 = var.port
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

resource "aws_lb_listener" "this" {
  load_balancer_arn = aws_lb.this.arn
  port              = var.port
  protocol          = "TCP"
  default_action {
    type             = "forward"
    target_group_arn = aws_lb_target_group.this.arn
  }
  tags = var.tags
}

resource "aws_lb_target_group_attachment" "this" {
  for_each         = local.nodes
  target_group_arn = aws_lb_target_group.this.arn
  target_id        = aws_instance.node[each.key].id
}
