# Who reaches the nodes: clients and the load balancer at the port for clients, and the other nodes also at the UDP port with its number.

resource "aws_security_group" "nodes" {
  name        = "${var.name}-nodes"
  description = "Nodes of the Tidewire cluster ${var.name}"
  vpc_id      = local.vpc_id
  tags        = merge(var.tags, { Name = "${var.name}-nodes" })
}

resource "aws_security_group" "balancer" {
  name        = "${var.name}-balancer"
  description = "Load balancer of the Tidewire cluster ${var.name}"
  vpc_id      = local.vpc_id
  tags        = merge(var.tags, { Name = "${var.name}-balancer" })
}

resource "aws_vpc_security_group_ingress_rule" "balancer_clients" {
  for_each          = local.client_cidrs
  security_group_id = aws_security_group.balancer.id
  description       = "Clients"
  ip_protocol       = "tcp"
  from_port         = var.port
  to_port           = var.port
  cidr_ipv4         = each.value
}

resource "aws_vpc_security_group_egress_rule" "balancer_nodes" {
  security_group_id            = aws_security_group.balancer.id
  description                  = "Nodes"
  ip_protocol                  = "tcp"
  from_port                    = var.port
  to_port                      = var.port
  referenced_security_group_id = aws_security_group.nodes.id
}

# A client finds the nodes through the load balancer, and then connects to them directly.
resource "aws_vpc_security_group_ingress_rule" "clients" {
  for_each          = local.client_cidrs
  security_group_id = aws_security_group.nodes.id
  description       = "Clients"
  ip_protocol       = "tcp"
  from_port         = var.port
  to_port           = var.port
  cidr_ipv4         = each.value
}

resource "aws_vpc_security_group_ingress_rule" "balancer" {
  security_group_id            = aws_security_group.nodes.id
  description                  = "Load balancer"
  ip_protocol                  = "tcp"
  from_port                    = var.port
  to_port                      = var.port
  referenced_security_group_id = aws_security_group.balancer.id
}

resource "aws_vpc_security_group_ingress_rule" "nodes" {
  for_each                     = toset(["tcp", "udp"])
  security_group_id            = aws_security_group.nodes.id
  description                  = each.value == "udp" ? "Gossip between nodes" : "Nodes"
  ip_protocol                  = each.value
  from_port                    = var.port
  to_port                      = var.port
  referenced_security_group_id = aws_security_group.nodes.id
}

resource "aws_vpc_security_group_egress_rule" "nodes" {
  security_group_id = aws_security_group.nodes.id
  description       = "Other nodes, S3, SSM and Debian's mirrors"
  ip_protocol       = "-1"
  cidr_ipv4         = "0.0.0.0/0"
}

# SSH: through an EC2 Instance Connect Endpoint in a new network, and from the clients' addresses in an existing one.
resource "aws_security_group" "ssh" {
  count       = var.ssh_key != null && local.new_network ? 1 : 0
  name        = "${var.name}-ssh"
  description = "Instance Connect Endpoint of the Tidewire cluster ${var.name}"
  vpc_id      = local.vpc_id
  tags        = merge(var.tags, { Name = "${var.name}-ssh" })
}

resource "aws_vpc_security_group_egress_rule" "ssh" {
  count                        = length(aws_security_group.ssh)
  security_group_id            = aws_security_group.ssh[0].id
  description                  = "SSH to the nodes"
  ip_protocol                  = "tcp"
  from_port                    = 22
  to_port                      = 22
  referenced_security_group_id = aws_security_group.nodes.id
}

resource "aws_ec2_instance_connect_endpoint" "ssh" {
  count              = length(aws_security_group.ssh)
  subnet_id          = aws_subnet.nodes[0].id
  security_group_ids = [aws_security_group.ssh[0].id]
  preserve_client_ip = false
  tags               = merge(var.tags, { Name = var.name })
}

resource "aws_vpc_security_group_ingress_rule" "ssh" {
  count                        = length(aws_security_group.ssh)
  security_group_id            = aws_security_group.nodes.id
  description                  = "SSH from the Instance Connect Endpoint"
  ip_protocol                  = "tcp"
  from_port                    = 22
  to_port                      = 22
  referenced_security_group_id = aws_security_group.ssh[0].id
}

resource "aws_vpc_security_group_ingress_rule" "ssh_clients" {
  for_each          = var.ssh_key != null && !local.new_network ? local.client_cidrs : toset([])
  security_group_id = aws_security_group.nodes.id
  description       = "SSH"
  ip_protocol       = "tcp"
  from_port         = 22
  to_port           = 22
  cidr_ipv4         = each.value
}
