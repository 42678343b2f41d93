output "address" {
  description = "Address for clients in the network, as for --server."
  value       = "${aws_lb.this.dns_name}:${var.port}"
}

output "external_address" {
  description = "Addresses for clients that reach only the load balancer, as for --server. Empty without the variable external."
  value       = join(",", values(local.external_addresses))
}

output "nodes" {
  description = "Address, instance, disk and zone of each node."
  value = { for k, i in aws_instance.node : k => {
    address  = local.addresses[k]
    instance = i.id
    disk     = aws_ebs_volume.data[k].id
    zone     = aws_ebs_volume.data[k].availability_zone
  } }
}

output "outdated" {
  description = "Nodes that do not yet have the present package, image, instance type or settings. Replace them one after the other."
  value       = [for k, i in aws_instance.node : k if try(i.tags["tidewire:setup"], "") != local.setup]
}

output "bucket" {
  description = "Bucket for backups. The nodes may write below backups/ and tiered/."
  value       = aws_s3_bucket.this.id
}

output "vpc_id" {
  description = "Network of the cluster."
  value       = local.vpc_id
}
