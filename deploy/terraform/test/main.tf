# The module with a local mock in place of AWS, for test.sh.

provider "aws" {
  region                      = "eu-central-1"
  access_key                  = "test"
  secret_key                  = "test"
  skip_metadata_api_check     = true
  skip_credentials_validation = true
  s3_use_path_style           = true
  endpoints {
    cloudwatch = "http://127.0.0.1:5000"
    ec2        = "http://127.0.0.1:5000"
    elbv2      = "http://127.0.0.1:5000"
    iam        = "http://127.0.0.1:5000"
    s3         = "http://127.0.0.1:5000"
    ssm        = "http://127.0.0.1:5000"
    sts        = "http://127.0.0.1:5000"
  }
}

variable "package" { type = string }
variable "nodes" { default = 3 }
variable "disk_gib" { default = 10 }

module "tidewire" {
  source         = "../module"
  package        = var.package
  nodes          = var.nodes
  disk_gib       = var.disk_gib
  instance_type  = "m7i.large"
  image          = "ami-760aaa0f" # one that the mock knows
  vpc_cidr       = "127.74.0.0/16"
  delete_backups = true
  backup_to      = "s3://elsewhere/all?region=eu-central-1&endpoint=http://127.0.0.1:5000" # a bucket with another address than AWS has
  settings       = { "log.format" = "json" }
}

output "tidewire" { value = module.tidewire }
