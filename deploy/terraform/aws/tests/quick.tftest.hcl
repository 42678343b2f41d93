# What deploy/terraform/check.sh tests, in seconds. The provider is a mock.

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
  mock_resource "aws_ebs_volume" {
    defaults = { snapshot_id = "snap-1" }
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

run "three_nodes" {
  variables {
    alarm_actions = ["arn:aws:sns:eu-central-1:123456789012:operators"]
  }
  assert {
    condition     = aws_cloudwatch_metric_alarm.backup[0].treat_missing_data == "breaching" && length(aws_cloudwatch_metric_alarm.backup[0].alarm_actions) == 1
    error_message = "Nobody is told if the backups end."
  }
  assert {
    condition     = alltrue([for i in aws_instance.node : strcontains(i.user_data, "BALANCER=tidewire.example.org") && strcontains(i.user_data, "SNAPSHOT=snap-1")])
    error_message = "An instance does not learn the name of the load balancer, or the snapshot of its disk."
  }
  assert {
    condition     = length(aws_instance.node) == 3 && length(aws_ebs_volume.data) == 3
    error_message = "There are not three nodes with a disk each."
  }
  assert {
    condition     = length(distinct([for v in aws_ebs_volume.data : v.availability_zone])) == 3
    error_message = "The nodes are not in three zones."
  }
  assert {
    condition = alltrue([for k, i in aws_instance.node :
      contains(split("\n", yamldecode(i.user_data).write_files[0].content), "ZONE=${aws_ebs_volume.data[k].availability_zone}")
    ])
    error_message = "A node does not learn the zone of its disk."
  }
  assert {
    condition     = alltrue([for i in aws_instance.node : i.metadata_options[0].http_tokens == "required"])
    error_message = "An instance accepts IMDSv1."
  }
  assert {
    condition     = alltrue([for i in aws_instance.node : length(i.user_data) < 16384])
    error_message = "The user data are larger than EC2 allows."
  }
  assert {
    condition     = output.address == "tidewire.example.org:7420"
    error_message = "The address is ${output.address}."
  }
  assert {
    condition     = length(output.outdated) == 0
    error_message = "New nodes count as outdated."
  }
}

run "external" {
  variables {
    nodes    = 4
    external = {}
  }
  assert {
    condition     = output.external_address == join(",", formatlist("tidewire.example.org:%d", range(7430, 7434)))
    error_message = "The external address is ${output.external_address}."
  }
  assert {
    condition     = yamldecode(yamldecode(aws_instance.node["4"].user_data).write_files[1].content).advertise-external == "tidewire.example.org:7433"
    error_message = "A new node does not advertise its port at the load balancer."
  }
  assert {
    condition     = aws_lb_listener.external["4"].port == 7433 && aws_lb_target_group_attachment.external["4"].target_id == aws_instance.node["4"].id
    error_message = "The port of a node does not lead to it."
  }
  assert {
    condition     = join(",", output.outdated) == "1,2,3"
    error_message = "The nodes without an external address do not count as outdated."
  }
}

run "wrong_values" {
  command = plan
  variables {
    name          = "Tidewire"
    nodes         = 2
    instance_type = "t2.micro"
    disk_gib      = 5
    vpc_cidr      = "10.0.0.0/28"
    client_cidrs  = ["everybody"]
    alarm_actions = ["me@example.org"]
    external      = { first_port = 7419 }
    settings      = { listen = "0.0.0.0:1" }
  }
  expect_failures = [var.name, var.nodes, var.instance_type, var.disk_gib, var.vpc_cidr, var.client_cidrs, var.external, var.settings, var.alarm_actions]
}
