# Either creates a VPC with a private and a public subnet in each zone, or looks up and checks an existing one. Nothing here depends on Kubernetes.
# Start at the locals: the outputs use them in both cases.

locals {
  new = var.existing == null

  # Keyed by zone, so that adding or removing a zone does not change resources of other zones.
  zones = local.new ? { for index, zone in var.zones : zone => index } : {}

  # Each subnet is a sixteenth of the VPC's range: private subnets from its start, public ones from its middle. This is enough for eight zones.
  private_cidrs = { for zone, index in local.zones : zone => cidrsubnet(var.cidr, 4, index) }
  public_cidrs  = { for zone, index in local.zones : zone => cidrsubnet(var.cidr, 4, 8 + index) }

  nat_zones = var.nat == "none" ? [] : var.nat == "single" ? slice(var.zones, 0, min(1, length(var.zones))) : var.zones
  nat       = local.new ? toset(local.nat_zones) : toset([])

  existing_private = local.new ? {} : var.existing.private_subnet_ids
  existing_public  = local.new ? {} : var.existing.public_subnet_ids

  vpc_id             = local.new ? aws_vpc.this[0].id : data.aws_vpc.existing[0].id
  private_subnet_ids = local.new ? { for zone, subnet in aws_subnet.private : zone => subnet.id } : { for zone, subnet in data.aws_subnet.private : zone => subnet.id }
  public_subnet_ids  = local.new ? { for zone, subnet in aws_subnet.public : zone => subnet.id } : { for zone, subnet in data.aws_subnet.public : zone => subnet.id }
}

resource "aws_vpc" "this" {
  # checkov:skip=CKV2_AWS_11:Flow logs are charged by volume; the account's owner can add them with the VPC's ID
  count = local.new ? 1 : 0

  cidr_block = var.cidr
  # Names in private zones need both, and so does the endpoint's name.
  enable_dns_support   = true
  enable_dns_hostnames = true

  tags = merge(var.tags, { Name = var.name })

  lifecycle {
    precondition {
      condition     = length(var.zones) > 0
      error_message = "A new VPC needs zones: three, for the control plane to survive a zone failure. To use an existing VPC, set `existing`."
    }
  }
}

# AWS gives every VPC a default group that allows traffic between its members. No machine here uses it, and without rules nothing can use it by
# accident.
resource "aws_default_security_group" "this" {
  count = local.new ? 1 : 0

  vpc_id = aws_vpc.this[0].id
  tags   = merge(var.tags, { Name = "${var.name}-default-unused" })
}

resource "aws_internet_gateway" "this" {
  count = local.new ? 1 : 0

  vpc_id = aws_vpc.this[0].id
  tags   = merge(var.tags, { Name = var.name })
}

resource "aws_subnet" "private" {
  for_each = local.zones

  vpc_id            = aws_vpc.this[0].id
  availability_zone = each.key
  cidr_block        = local.private_cidrs[each.key]

  tags = merge(var.tags, { Name = "${var.name}-private-${each.key}" })
}

resource "aws_subnet" "public" {
  for_each = local.zones

  vpc_id            = aws_vpc.this[0].id
  availability_zone = each.key
  cidr_block        = local.public_cidrs[each.key]
  # A machine only gets a public address if it requests one.
  map_public_ip_on_launch = false

  tags = merge(var.tags, { Name = "${var.name}-public-${each.key}" })
}

resource "aws_eip" "nat" {
  # checkov:skip=CKV2_AWS_19:The address belongs to a NAT gateway, not to an instance
  for_each = local.nat

  domain = "vpc"
  tags   = merge(var.tags, { Name = "${var.name}-nat-${each.key}" })

  depends_on = [aws_internet_gateway.this]
}

resource "aws_nat_gateway" "this" {
  for_each = local.nat

  allocation_id = aws_eip.nat[each.key].id
  subnet_id     = aws_subnet.public[each.key].id
  tags          = merge(var.tags, { Name = "${var.name}-${each.key}" })
}

resource "aws_route_table" "public" {
  count = local.new ? 1 : 0

  vpc_id = aws_vpc.this[0].id
  tags   = merge(var.tags, { Name = "${var.name}-public" })
}

resource "aws_route" "public" {
  count = local.new ? 1 : 0

  route_table_id         = aws_route_table.public[0].id
  destination_cidr_block = "0.0.0.0/0"
  gateway_id             = aws_internet_gateway.this[0].id
}

resource "aws_route_table_association" "public" {
  for_each = local.zones

  subnet_id      = aws_subnet.public[each.key].id
  route_table_id = aws_route_table.public[0].id
}

# One table for each zone, even with a single NAT gateway. So changing from `single` to `per_zone` only changes routes, not subnets.
resource "aws_route_table" "private" {
  for_each = local.zones

  vpc_id = aws_vpc.this[0].id
  tags   = merge(var.tags, { Name = "${var.name}-private-${each.key}" })
}

resource "aws_route" "private" {
  for_each = var.nat == "none" ? {} : local.zones

  route_table_id         = aws_route_table.private[each.key].id
  destination_cidr_block = "0.0.0.0/0"
  nat_gateway_id         = aws_nat_gateway.this[var.nat == "single" ? var.zones[0] : each.key].id
}

resource "aws_route_table_association" "private" {
  for_each = local.zones

  subnet_id      = aws_subnet.private[each.key].id
  route_table_id = aws_route_table.private[each.key].id
}
