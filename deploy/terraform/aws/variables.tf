variable "name" {
  description = "Name of the cluster. The names of all resources begin with it, and the nodes read their certificates from the SSM parameters below /NAME/."
  type        = string
  default     = "tidewire"
  validation {
    condition     = can(regex("^[a-z][a-z0-9-]{1,19}$", var.name)) && !startswith(var.name, "aws") && !startswith(var.name, "ssm")
    error_message = "The name must have 2 to 20 lower-case letters, digits or hyphens, and begin with a letter, but not with aws or ssm."
  }
}

variable "package" {
  description = "Path of the Debian package that the nodes install, as `make release` builds it. Terraform copies it to the bucket."
  type        = string
  validation {
    condition     = fileexists(var.package)
    error_message = "There is no such file. `make release` builds the package."
  }
  validation {
    condition     = can(regex("_(amd64|arm64)\\.deb$", var.package))
    error_message = "The name of the package must end with _amd64.deb or _arm64.deb."
  }
}

variable "nodes" {
  description = "Number of nodes. With 3 nodes, one may fail; with 5, two."
  type        = number
  default     = 3
  validation {
    condition     = contains([1, 3, 4, 5, 6, 7, 8, 9], var.nodes)
    error_message = "A cluster has 1 node, or 3 to 9. Two nodes are worse than one, because the cluster needs both."
  }
}

variable "instance_type" {
  description = "Type of the instances. It must fit the package: arm64 for types with Graviton, such as m7g, and amd64 for all others."
  type        = string
  default     = "m7g.large"
  validation {
    condition     = can(regex("^[a-z0-9-]+\\.[a-z0-9-]+$", var.instance_type)) && !can(regex("^(t1|t2|m1|m2|m3|m4|c1|c3|c4|r3|r4|i2|d2|x1|x1e)\\.", var.instance_type))
    error_message = "This must be an instance type on the Nitro System, such as m7g.large or m7i.large. On older types, a node cannot find its disk."
  }
}

variable "image" {
  description = "ID of the machine image (AMI), which must be Debian 12 or later. Default: the newest image of Debian 13."
  type        = string
  default     = null
}

variable "disk_gib" {
  description = "Size of each node's data disk in GiB. It can grow, but not shrink."
  type        = number
  default     = 100
  validation {
    condition     = var.disk_gib >= 10 && var.disk_gib <= 16384 && floor(var.disk_gib) == var.disk_gib
    error_message = "The size of a disk is a whole number from 10 to 16384 GiB."
  }
}

variable "disk_iops" {
  description = "Writes and reads a second of each data disk (gp3). More than 3000 cost extra."
  type        = number
  default     = 3000
  validation {
    condition     = var.disk_iops >= 3000 && var.disk_iops <= 16000
    error_message = "A gp3 disk has 3000 to 16000 IOPS."
  }
}

variable "disk_throughput" {
  description = "MiB a second of each data disk (gp3). More than 125 cost extra."
  type        = number
  default     = 125
  validation {
    condition     = var.disk_throughput >= 125 && var.disk_throughput <= 1000
    error_message = "A gp3 disk has a throughput of 125 to 1000 MiB a second."
  }
}

variable "final_snapshots" {
  description = "Take a snapshot of a data disk before Terraform deletes the disk. Snapshots cost until you delete them."
  type        = bool
  default     = true
}

variable "subnet_ids" {
  description = "Existing subnets for the nodes and the load balancer, one in each zone. They must reach S3, SSM, CloudWatch and Debian's mirrors. Default: a new network over three zones, with one NAT gateway."
  type        = list(string)
  default     = []
  validation {
    condition     = length(distinct(var.subnet_ids)) == length(var.subnet_ids)
    error_message = "A subnet is named twice."
  }
}

variable "vpc_cidr" {
  description = "Addresses of the new network. Not used with subnet_ids."
  type        = string
  default     = "10.74.0.0/16"
  validation {
    condition     = can(cidrsubnet(var.vpc_cidr, 4, 0)) && try(tonumber(split("/", var.vpc_cidr)[1]) >= 16 && tonumber(split("/", var.vpc_cidr)[1]) <= 22, false)
    error_message = "This must be a range of IPv4 addresses from /16 to /22, such as 10.74.0.0/16."
  }
}

variable "client_cidrs" {
  description = "Addresses from which clients may connect. Default: those of the network."
  type        = list(string)
  default     = []
  validation {
    condition     = alltrue([for c in var.client_cidrs : can(cidrhost(c, 0))])
    error_message = "Each entry must be a range of addresses, such as 10.0.0.0/8."
  }
}

variable "port" {
  description = "Port of the nodes and the load balancer. The nodes also use the UDP port with this number between themselves."
  type        = number
  default     = 7420
  validation {
    condition     = var.port >= 1024 && var.port <= 65535
    error_message = "The port must be from 1024 to 65535."
  }
}

variable "external" {
  description = "Gives each node its own port at the load balancer, for clients that cannot reach the nodes. `{}` turns it on. first_port is that of node 1, by default 7430. host is the name under which these clients reach the load balancer, by default its own."
  type        = object({ host = optional(string), first_port = optional(number, 7430) })
  default     = null
  validation {
    condition     = var.external == null ? true : var.external.first_port >= 1024 && var.external.first_port <= 65527 && (var.port < var.external.first_port || var.port > var.external.first_port + 8)
    error_message = "first_port must be from 1024 to 65527. It and the next 8 ports must differ from the variable port."
  }
  validation {
    condition     = try(var.external.host, null) == null || can(regex("^[A-Za-z0-9-]+(\\.[A-Za-z0-9-]+)*$", var.external.host))
    error_message = "host must be a name or an IPv4 address, without a port."
  }
}

variable "settings" {
  description = "More settings of the nodes, as in tidewire.yaml. Example: { \"log.format\" = \"json\" }."
  type        = map(string)
  default     = {}
  validation {
    condition     = length(setintersection(keys(var.settings), ["listen", "data", "join", "advertise", "advertise-external", "listen-external", "certs", "token", "replace", "insecure", "cluster.secret", "node.zone"])) == 0
    error_message = "The module itself sets listen, data, join, advertise, advertise-external, listen-external, certs, token, replace, insecure, cluster.secret and node.zone."
  }
}

variable "ssh_key" {
  description = "Name of an EC2 key pair that may log in to the nodes as admin. Without it, nobody can log in. In a new network, this also makes an EC2 Instance Connect Endpoint."
  type        = string
  default     = null
}

variable "kms_key_arn" {
  description = "ARN of the KMS key that encrypts new disks and the bucket. The nodes may also use it to read SSM parameters that you have encrypted with it. Default: the keys that AWS manages."
  type        = string
  default     = null
}

variable "backup_to" {
  description = "Where node 1 stores a backup of all streams every night, as for `tidewire backup create`. `none` means no backups. Default: backups/ in the bucket of the module."
  type        = string
  default     = null
}

variable "alarm_actions" {
  description = "ARNs, for example of SNS topics, that CloudWatch notifies if there has been no backup for 36 hours, and when there is one again. Default: the alarm shows only in CloudWatch."
  type        = list(string)
  default     = []
  validation {
    condition     = alltrue([for a in var.alarm_actions : startswith(a, "arn:")])
    error_message = "Each entry must be an ARN, such as that of an SNS topic."
  }
}

variable "keep_deleted_days" {
  description = "Days for which the bucket keeps objects after they are deleted or overwritten."
  type        = number
  default     = 30
  validation {
    condition     = var.keep_deleted_days >= 1
    error_message = "The bucket keeps deleted objects for at least 1 day."
  }
}

variable "delete_backups" {
  description = "Let `terraform destroy` delete the bucket with everything in it. Otherwise it fails if there are backups."
  type        = bool
  default     = false
}

variable "tags" {
  description = "Tags of all resources."
  type        = map(string)
  default     = {}
}
