# The network: existing subnets, or a new VPC with a private subnet for the nodes in each of three zones.

data "aws_subnet" "existing" {
  count = length(var.subnet_ids)
  id    = var.subnet_ids[count.index]
}

data "aws_vpc" "existing" {
  count = length(var.subnet_ids) > 0 ? 1 : 0
  id    = data.aws_subnet.existing[0].vpc_id
}

data "aws_availability_zones" "all" {
  count = local.new_network ? 1 : 0
  state = "available"
  filter {
    name   = "opt-in-status"
    values = ["opt-in-not-required"]
  }
}

locals {
  new_network = length(var.subnet_ids) == 0
  zones       = local.new_network ? slice(data.aws_availability_zones.all[0].names, 0, min(3, length(data.aws_availability_zones.all[0].names))) : []

  vpc_id   = local.new_network ? aws_vpc.this[0].id : data.aws_vpc.existing[0].id
  vpc_cidr = local.new_network ? var.vpc_cidr : data.aws_vpc.existing[0].cidr_block

  # id and zone of the subnets
  subnets = local.new_network ? [for s in aws_subnet.nodes : { id = s.id, zone = s.availability_zone }] : [for s in data.aws_subnet.existing : { id = s.id, zone = s.availability_zone }]

  client_cidrs = toset(length(var.client_cidrs) > 0 ? var.client_cidrs : [local.vpc_cidr])
}

resource "aws_vpc" "this" {
  count                = local.new_network ? 1 : 0
  cidr_block           = var.vpc_cidr
  enable_dns_hostnames = true
  tags                 = merge(var.tags, { Name = var.name })
}

resource "aws_subnet" "nodes" {
  count             = length(local.zones)
  vpc_id            = aws_vpc.this[0].id
  availability_zone = local.zones[count.index]
  cidr_block        = cidrsubnet(var.vpc_cidr, 4, count.index)
  tags              = merge(var.tags, { Name = "${var.name}-${local.zones[count.index]}" })
  lifecycle {
    ignore_changes = [availability_zone] # a new zone of the region must not move the nodes
  }
}

# The nodes reach Debian's mirrors, SSM and CloudWatch through one NAT gateway. They serve clients without it, so one is enough.
resource "aws_subnet" "public" {
  count             = local.new_network ? 1 : 0
  vpc_id            = aws_vpc.this[0].id
  availability_zone = local.zones[0]
  cidr_block        = cidrsubnet(var.vpc_cidr, 4, 15)
  tags              = merge(var.tags, { Name = "${var.name}-public" })
  lifecycle {
    ignore_changes = [availability_zone]
  }
}

resource "aws_internet_gateway" "this" {
  count  = local.new_network ? 1 : 0
  vpc_id = aws_vpc.this[0].id
  tags   = merge(var.tags, { Name = var.name })
}

resource "aws_eip" "nat" {
  count      = local.new_network ? 1 : 0
  domain     = "vpc"
  tags       = merge(var.tags, { Name = "${var.name}-nat" })
  depends_on = [aws_internet_gateway.this]
}

resource "aws_nat_gateway" "this" {
  count         = local.new_network ? 1 : 0
  allocation_id = aws_eip.nat[0].id
  subnet_id     = aws_subnet.public[0].id
  tags          = merge(var.tags, { Name = var.name })
}

resource "aws_route_table" "public" {
  count  = local.new_network ? 1 : 0
  vpc_id = aws_vpc.this[0].id
  route {
    cidr_block = "0.0.0.0/0"
    gateway_id = aws_internet_gateway.this[0].id
  }
  tags = merge(var.tags, { Name = "${var.name}-public" })
}

resource "aws_route_table" "nodes" {
  count  = local.new_network ? 1 : 0
  vpc_id = aws_vpc.this[0].id
  route {
    cidr_block     = "0.0.0.0/0"
    nat_gateway_id = aws_nat_gateway.this[0].id
  }
  tags = merge(var.tags, { Name = "${var.name}-nodes" })
}

resource "aws_route_table_association" "public" {
  count          = local.new_network ? 1 : 0
  subnet_id      = aws_subnet.public[0].id
  route_table_id = aws_route_table.public[0].id
}

resource "aws_route_table_association" "nodes" {
  count          = length(local.zones)
  subnet_id      = aws_subnet.nodes[count.index].id
  route_table_id = aws_route_table.nodes[0].id
}

# Backups reach S3 through this endpoint, which costs nothing, and not through the NAT gateway.
resource "aws_vpc_endpoint" "s3" {
  count           = local.new_network ? 1 : 0
  vpc_id          = aws_vpc.this[0].id
  service_name    = "com.amazonaws.${data.aws_region.this.name}.s3"
  route_table_ids = [aws_route_table.nodes[0].id]
  tags            = merge(var.tags, { Name = "${var.name}-s3" })
}
