# What an instance may do: read its package and certificates, use the bucket for backups, and report them.

data "aws_iam_policy_document" "assume" {
  statement {
    actions = ["sts:AssumeRole"]
    principals {
      type        = "Service"
      identifiers = ["ec2.amazonaws.com"]
    }
  }
}

resource "aws_iam_role" "nodes" {
  name_prefix        = "${var.name}-"
  assume_role_policy = data.aws_iam_policy_document.assume.json
  tags               = var.tags
}

locals {
  parameters = "arn:${data.aws_partition.this.partition}:ssm:${data.aws_region.this.name}:${data.aws_caller_identity.this.account_id}:parameter/${var.name}"
}

data "aws_iam_policy_document" "nodes" {
  statement {
    sid       = "Certificates"
    actions   = ["ssm:GetParameter"]
    resources = [for name in ["ca.crt", "ca.key", "cluster.secret"] : "${local.parameters}/${name}"]
  }
  statement {
    sid       = "Package"
    actions   = ["s3:GetObject"]
    resources = ["${aws_s3_bucket.this.arn}/packages/*"]
  }
  statement {
    sid       = "Bucket"
    actions   = ["s3:ListBucket", "s3:GetBucketLocation", "s3:ListBucketMultipartUploads"]
    resources = [aws_s3_bucket.this.arn]
  }
  statement {
    sid       = "Backups"
    actions   = ["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload", "s3:ListMultipartUploadParts"]
    resources = ["${aws_s3_bucket.this.arn}/backups/*", "${aws_s3_bucket.this.arn}/tiered/*"]
  }
  statement {
    sid       = "Reports"
    actions   = ["cloudwatch:PutMetricData"]
    resources = ["*"] # metrics have no ARN
    condition {
      test     = "StringEquals"
      variable = "cloudwatch:namespace"
      values   = ["Tidewire"]
    }
  }
  dynamic "statement" {
    for_each = var.kms_key_arn == null ? [] : [var.kms_key_arn]
    content {
      sid       = "Key"
      actions   = ["kms:Decrypt", "kms:GenerateDataKey"]
      resources = [statement.value]
    }
  }
}

resource "aws_iam_role_policy" "nodes" {
  name   = "tidewire"
  role   = aws_iam_role.nodes.id
  policy = data.aws_iam_policy_document.nodes.json
}

resource "aws_iam_instance_profile" "nodes" {
  name_prefix = "${var.name}-"
  role        = aws_iam_role.nodes.name
  tags        = var.tags
}
