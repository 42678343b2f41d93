# The nodes. A node is an address and a disk, which stay, and an instance, which can be replaced at any time.

data "aws_region" "this" {}
data "aws_partition" "this" {}
data "aws_caller_identity" "this" {}

data "aws_ssm_parameter" "image" {
  count = var.image == null ? 1 : 0
  name  = "/aws/service/debian/release/13/latest/${local.architecture}"
}

locals {
  nodes = { for i in range(var.nodes) : tostring(i + 1) => local.subnets[i % length(local.subnets)] }

  # Graviton: a1, and types with a g after the generation, such as m7g or c7gn.
  architecture   = can(regex("^(a1|[a-z]+[0-9]+g[a-z]*)\\.", var.instance_type)) ? "arm64" : "amd64"
  image          = var.image == null ? nonsensitive(data.aws_ssm_parameter.image[0].value) : var.image
  package_sha256 = filesha256(var.package)

  addresses = { for k, n in aws_network_interface.node : k => "${n.private_ip}:${var.port}" }

  backups = "s3://${aws_s3_bucket.this.id}/backups?region=${data.aws_region.this.name}&role=instance"

  units = { for name in fileset(path.module, "tidewire-*.{service,timer}") : name => file("${path.module}/${name}") }

  # Changes when a node must be replaced to follow a change of the variables.
  setup = substr(sha256(jsonencode([var.instance_type, local.image, local.package_sha256, merge(var.settings, var.external), var.ssh_key, var.backup_to, local.units, file("${path.module}/setup.sh")])), 0, 12)
}

resource "aws_network_interface" "node" {
  for_each        = local.nodes
  subnet_id       = each.value.id
  security_groups = [aws_security_group.nodes.id]
  tags            = merge(var.tags, { Name = "${var.name}-${each.key}" })
  lifecycle {
    ignore_changes = [subnet_id] # must stay with its disk
  }
}

resource "aws_ebs_volume" "data" {
  for_each          = local.nodes
  availability_zone = each.value.zone
  size              = var.disk_gib
  type              = "gp3"
  iops              = var.disk_iops
  throughput        = var.disk_throughput
  encrypted         = true
  kms_key_id        = var.kms_key_arn
  final_snapshot    = var.final_snapshots
  tags              = merge(var.tags, { Name = "${var.name}-${each.key}" })
  lifecycle {
    ignore_changes = [availability_zone, encrypted, kms_key_id, snapshot_id] # a change of these would delete the data
  }
}

resource "aws_instance" "node" {
  for_each             = local.nodes
  ami                  = local.image
  instance_type        = var.instance_type
  iam_instance_profile = aws_iam_instance_profile.nodes.name
  key_name             = var.ssh_key
  user_data = join("\n", ["#cloud-config", yamlencode({
    write_files = concat([
      {
        path        = "/etc/tidewire/setup.env"
        permissions = "0644"
        content = join("\n", [for name, value in {
          CLUSTER        = var.name
          AWS_REGION     = data.aws_region.this.name
          VOLUME         = aws_ebs_volume.data[each.key].id
          ZONE           = aws_ebs_volume.data[each.key].availability_zone # the instance is always where its disk is
          SNAPSHOT       = aws_ebs_volume.data[each.key].snapshot_id == null ? "" : aws_ebs_volume.data[each.key].snapshot_id
          BALANCER       = aws_lb.this.dns_name
          NODE           = each.key
          ADDRESS        = local.addresses[each.key]
          ADDRESSES      = join(",", values(local.addresses))
          BUCKET         = aws_s3_bucket.this.id
          PACKAGE        = aws_s3_object.package.key
          PACKAGE_SHA256 = local.package_sha256
          # Only node 1 makes backups.
          BACKUP = each.key == "1" && var.backup_to != "none" ? coalesce(var.backup_to, local.backups) : ""
        } : "${name}=${value}"])
      },
      {
        path        = "/etc/tidewire/setup.yaml"
        permissions = "0644"
        content     = join("", [for name, value in merge(var.settings, lookup(local.external_settings, each.key, {})) : "${name}: ${jsonencode(value)}\n"])
      },
      {
        path        = "/usr/local/lib/tidewire/setup.sh"
        permissions = "0755"
        content     = file("${path.module}/setup.sh")
      },
      ], [for name, text in local.units : {
        path        = "/etc/systemd/system/${name}"
        permissions = "0644"
        content     = text
    }])
    runcmd = [["systemctl", "enable", "--now", "--no-block", "tidewire-setup.service"]]
  })])

  network_interface {
    device_index         = 0
    network_interface_id = aws_network_interface.node[each.key].id
  }
  metadata_options {
    http_endpoint               = "enabled"
    http_tokens                 = "required" # IMDSv2
    http_put_response_hop_limit = 1
  }
  root_block_device {
    volume_size = 10
    volume_type = "gp3"
    encrypted   = true
    kms_key_id  = var.kms_key_arn
  }
  tags        = merge(var.tags, { Name = "${var.name}-${each.key}", "tidewire:setup" = local.setup })
  volume_tags = null

  lifecycle {
    # Terraform would restart or replace all nodes at once. The output "outdated" names the nodes to replace, one after the other.
    ignore_changes = [ami, instance_type, key_name, user_data, root_block_device, tags["tidewire:setup"], tags_all["tidewire:setup"]]
    precondition {
      condition     = endswith(var.package, "_${local.architecture}.deb")
      error_message = "${var.package} does not run on ${var.instance_type}, which needs the package for ${local.architecture}."
    }
  }
  depends_on = [aws_iam_role_policy.nodes, aws_route_table_association.nodes]
}

resource "aws_volume_attachment" "data" {
  for_each                       = local.nodes
  device_name                    = "/dev/sdf"
  volume_id                      = aws_ebs_volume.data[each.key].id
  instance_id                    = aws_instance.node[each.key].id
  stop_instance_before_detaching = true # so that the node stops in order, and passes its leaderships on
}
