# What deploy/terraform/test.sh tests with a mock. It also applies the example to a local server.

mock_provider "aws" {
  mock_data "aws_availability_zones" {
    defaults = { names = ["eu-central-1a", "eu-central-1b", "eu-central-1c", "eu-central-1d"] }
  }
  mock_data "aws_region" {
    defaults = { name = "eu-central-1" }
  }
  mock_data "aws_partition" {
    defaults = { partition = "aws" }
  }
  mock_data "aws_caller_identity" {
    defaults = { account_id = "123456789012" }
  }
  mock_data "aws_iam_policy_document" {
    defaults = { json = "{}" }
  }
  mock_data "aws_subnet" {
    defaults = { vpc_id = "vpc-1", availability_zone = "eu-central-1a" }
  }
  mock_data "aws_vpc" {
    defaults = { cidr_block = "10.1.0.0/16" }
  }
  mock_resource "aws_network_interface" {
    defaults = { private_ip = "10.74.0.5" }
  }
  mock_resource "aws_lb" {
    defaults = { arn = "arn:aws:elasticloadbalancing:eu-central-1:123456789012:loadbalancer/net/tidewire/1", dns_name = "tidewire.example.org" }
  }
  mock_resource "aws_lb_target_group" {
    defaults = { arn = "arn:aws:elasticloadbalancing:eu-central-1:123456789012:targetgroup/tidewire/1" }
  }
}

variables {
  package = "tests/testdata/tidewire_1.0.0_arm64.deb"
}

run "apply" {
}

# A change of everything but the disks reaches no node before an operator replaces it.
run "change_waits" {
  variables {
    package       = "tests/testdata/tidewire_1.0.0_amd64.deb"
    instance_type = "m7i.xlarge"
    settings      = { "log.format" = "json" }
  }
  assert {
    condition     = alltrue([for i in aws_instance.node : i.instance_type == "m7g.large"])
    error_message = "Terraform changes all nodes at once."
  }
  assert {
    condition     = join(",", output.outdated) == "1,2,3"
    error_message = "The outdated nodes are ${join(",", output.outdated)}."
  }
}

run "existing_network" {
  command = plan
  variables {
    subnet_ids   = ["subnet-1", "subnet-2"]
    client_cidrs = ["10.0.0.0/8", "192.168.0.0/16"]
    ssh_key      = "me"
    nodes        = 5
  }
  assert {
    condition     = length(aws_vpc.this) + length(aws_nat_gateway.this) == 0 && length(aws_instance.node) == 5
    error_message = "The module makes a network although one is given."
  }
  assert {
    condition     = length(aws_vpc_security_group_ingress_rule.clients) == 2
    error_message = "The rules for clients are not those of client_cidrs."
  }
}

run "no_backups" {
  command = plan
  variables {
    backup_to = "none"
  }
  assert {
    condition     = length(aws_cloudwatch_metric_alarm.backup) == 0
    error_message = "There is an alarm for backups that nobody wants."
  }
}

run "wrong_architecture" {
  command   = plan
  state_key = "new"
  variables {
    instance_type = "m7i.large"
  }
  expect_failures = [aws_instance.node]
}

run "no_package" {
  command = plan
  variables {
    package = "tests/testdata/tidewire_2.0.0_arm64.deb"
  }
  expect_failures = [var.package]
}
