# A cluster of three nodes in a network of its own. docs/guides/aws.md leads through it.

terraform {
  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = "~> 5.60"
    }
  }
}

variable "region" {
  type    = string
  default = "eu-central-1"
}

variable "package" {
  description = "Debian package that `make release` has built, for arm64"
  type        = string
}

variable "nodes" {
  type    = number
  default = 3
}

provider "aws" {
  region = var.region
}

module "tidewire" {
  source  = "../"
  package = var.package
  nodes   = var.nodes
}

output "tidewire" {
  value = module.tidewire
}
