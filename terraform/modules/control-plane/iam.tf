# AWS permissions of the machines: none, unless you attach policies or enable the backup bucket (backups.tf). The instance profiles always exist,
# because adding a profile to a machine later changes the machine, and attaching a policy to a role does not.

data "aws_iam_policy_document" "ec2" {
  statement {
    actions = ["sts:AssumeRole"]

    principals {
      type        = "Service"
      identifiers = ["ec2.amazonaws.com"]
    }
  }
}

resource "aws_iam_role" "master" {
  name                 = "${local.iam_name}-master"
  assume_role_policy   = data.aws_iam_policy_document.ec2.json
  permissions_boundary = var.iam_permissions_boundary
  tags                 = local.tags

  lifecycle {
    # A change of the name would create a new role, and remove the old one from running machines.
    ignore_changes = [name]
  }
}

resource "aws_iam_role_policy_attachment" "master" {
  for_each = merge(var.master_policy_arns, var.control_plane_policy_arns)

  role       = aws_iam_role.master.name
  policy_arn = each.value
}

resource "aws_iam_instance_profile" "master" {
  name = "${local.iam_name}-master"
  role = aws_iam_role.master.name
  tags = local.tags

  lifecycle {
    # A change of the name would create a new profile, and remove the old one from running machines.
    ignore_changes = [name]
  }
}

resource "aws_iam_role" "worker" {
  count = var.worker_count > 0 ? 1 : 0

  name                 = "${local.iam_name}-worker"
  assume_role_policy   = data.aws_iam_policy_document.ec2.json
  permissions_boundary = var.iam_permissions_boundary
  tags                 = local.tags

  lifecycle {
    # A change of the name would create a new role, and remove the old one from running machines.
    ignore_changes = [name]
  }
}

resource "aws_iam_role_policy_attachment" "worker" {
  for_each = var.worker_count > 0 ? var.worker_policy_arns : {}

  role       = aws_iam_role.worker[0].name
  policy_arn = each.value
}

resource "aws_iam_instance_profile" "worker" {
  count = var.worker_count > 0 ? 1 : 0

  name = "${local.iam_name}-worker"
  role = aws_iam_role.worker[0].name
  tags = local.tags

  lifecycle {
    # A change of the name would create a new profile, and remove the old one from running machines.
    ignore_changes = [name]
  }
}
