# An optional S3 bucket for backups. Control-plane nodes upload to it, and cannot list, read or delete. No machine refers to anything in this file,
# so enabling or disabling the bucket changes no machine.

locals {
  backup_buckets = var.backup_bucket == null ? 0 : 1
}

resource "aws_s3_bucket" "backups" {
  # checkov:skip=CKV_AWS_18:Access logs need a second bucket, which the account's owner provides
  # checkov:skip=CKV_AWS_144:Replication needs a bucket in a second region, which the account's owner provides
  # checkov:skip=CKV_AWS_145:Nodes encrypt backups with age before the upload, and a restore should not need a KMS key too
  # checkov:skip=CKV2_AWS_62:Nothing consumes events of this bucket
  count = local.backup_buckets

  bucket = var.backup_bucket.name
  tags   = local.tags

  # Terraform never deletes backups: S3 refuses to delete a bucket that is not empty.
  force_destroy = false

  lifecycle {
    # A change of the name would replace the bucket. Terraform would remove its settings and the nodes' access, and then fail to delete it.
    ignore_changes = [bucket]
  }
}

resource "aws_s3_bucket_public_access_block" "backups" {
  count = local.backup_buckets

  bucket                  = aws_s3_bucket.backups[0].id
  block_public_acls       = true
  block_public_policy     = true
  ignore_public_acls      = true
  restrict_public_buckets = true
}

resource "aws_s3_bucket_policy" "backups" {
  count = local.backup_buckets

  bucket = aws_s3_bucket.backups[0].id
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Sid       = "TlsOnly"
      Effect    = "Deny"
      Principal = "*"
      Action    = "s3:*"
      Resource  = [aws_s3_bucket.backups[0].arn, "${aws_s3_bucket.backups[0].arn}/*"]
      Condition = { Bool = { "aws:SecureTransport" = "false" } }
    }]
  })

  # S3 may reject concurrent changes of a bucket's policy and its public access block.
  depends_on = [aws_s3_bucket_public_access_block.backups]
}

# The permission to upload includes the permission to overwrite. With versioning, the overwritten backup stays as a noncurrent version.
resource "aws_s3_bucket_versioning" "backups" {
  count = local.backup_buckets

  bucket = aws_s3_bucket.backups[0].id

  versioning_configuration {
    status = "Enabled"
  }
}

# No rule expires current objects: if backups stopped, such a rule would eventually delete the last one. `quorate backup prune` deletes old backups.
resource "aws_s3_bucket_lifecycle_configuration" "backups" {
  count = local.backup_buckets

  bucket = aws_s3_bucket.backups[0].id

  rule {
    id     = "clean-up"
    status = "Enabled"

    # The whole bucket, so that the rule still covers an earlier prefix.
    filter {}

    abort_incomplete_multipart_upload {
      days_after_initiation = 7
    }

    noncurrent_version_expiration {
      noncurrent_days = var.backup_bucket.noncurrent_days
    }

    # Only removes the delete marker of a pruned backup, after its last version has expired.
    expiration {
      expired_object_delete_marker = true
    }
  }

  depends_on = [aws_s3_bucket_versioning.backups]
}

# An adopted machine keeps its own instance profile, so this policy does not reach it. The output `backup_policy` is for its role.
resource "aws_iam_role_policy" "backups" {
  count = local.backup_buckets

  name = "backups"
  role = aws_iam_role.master.name
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Sid    = "UploadBackups"
      Effect = "Allow"
      # s3:PutObject also covers starting a multipart upload, sending its parts and completing it.
      Action   = ["s3:AbortMultipartUpload", "s3:PutObject"]
      Resource = "${aws_s3_bucket.backups[0].arn}/${var.backup_bucket.prefix}/*"
    }]
  })

  # Nodes get access after the bucket is protected, and lose it before the protection is removed.
  depends_on = [aws_s3_bucket_policy.backups, aws_s3_bucket_versioning.backups]
}
