#!/usr/bin/env bash
# Sets up a new instance as a node of the cluster: disk, package, certificates, settings. Then it starts the node, and never runs again.
# tidewire-setup.service runs it until it succeeds, so each step may find its work done already.
#
# The data and the identity of the node are on its disk, which is older than the instance if the instance was replaced. With an empty disk,
# the setting cluster.nodes decides: the first nodes begin one cluster together, and later ones join it, or replace the node whose disk was lost.
set -euo pipefail

mount=/var/lib/tidewire
etc=/etc/tidewire
link=/dev/disk/by-id/nvme-Amazon_Elastic_Block_Store_${VOLUME/-/} # the link of the disk; its name has the ID without the hyphen

say() { echo "tidewire-setup: $*"; }
fail() { say "$*" >&2; exit 1; }

install_tools() {
	command -v aws >/dev/null && command -v mkfs.ext4 >/dev/null && return
	apt-get update -q
	DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends awscli e2fsprogs
}

# prepare_disk mounts the disk. It formats only a disk that is new: not made from a snapshot, with no signature of anything, and with no trace
# of data.
prepare_disk() {
	[ -b "$link" ] || fail "waiting for the disk $VOLUME"
	local disk found=0 size
	disk=$(readlink -f "$link")
	blkid -p "$disk" >/dev/null || found=$?
	case $found in
	0)
		[ "$(blkid -p -s LABEL -o value "$disk")" = tidewire ] ||
			fail "the disk $VOLUME has data that are not Tidewire's, so it stays as it is: $(blkid -p "$disk")"
		;;
	2)
		[ -z "${SNAPSHOT:-}" ] || fail "the disk $VOLUME is made from the snapshot $SNAPSHOT and has no known file system, so it stays as it is"
		size=$(blockdev --getsize64 "$disk")
		# A new EBS volume reads as zeros or, if it is encrypted, possibly as random bytes. So all blocks must be zero, or all must be
		# incompressible: the tables of a file system are neither. The samples are the begin, the end, and the places where ext4 keeps
		# copies of its superblock. cloud-init needs Python, so every image has it.
		python3 - "$disk" "$size" <<-'EOF' || fail "the disk $VOLUME has data of an unknown kind, or cannot be read, so it stays as it is"
			import sys, zlib
			disk, size, block, MiB = open(sys.argv[1], "rb", 0), int(sys.argv[2]), 4096, 1 << 20
			def kind(position):
			    disk.seek(position)
			    b = disk.read(block)
			    return "zero" if b == bytes(block) else "random" if len(zlib.compress(b, 1)) > block else "data"
			samples = [*range(0, 64 * MiB, block), *range(size - MiB, size, block), *range(0, size, 128 * MiB)]
			first = kind(0)
			sys.exit(first == "data" or any(kind(position) != first for position in samples))
		EOF
		say "formatting the empty disk $VOLUME of $((size >> 30)) GiB"
		mkfs.ext4 -q -m 0 -L tidewire "$disk"
		;;
	*) fail "the disk $VOLUME has several kinds of data, so it stays as it is" ;;
	esac
	mkdir -p $mount
	grep -q " $mount " /etc/fstab ||
		echo "UUID=$(blkid -p -s UUID -o value "$disk") $mount ext4 noatime,nofail 0 2" >>/etc/fstab
	mountpoint -q $mount || mount $mount
	[ "$(findmnt -n -o SOURCE $mount)" = "$disk" ] || fail "$mount is on another disk than $VOLUME"
}

install_package() {
	[ "$(cat $etc/package 2>/dev/null)" != "$PACKAGE_SHA256" ] || return 0
	local dir
	dir=$(mktemp -d)
	aws s3 cp --only-show-errors "s3://$BUCKET/$PACKAGE" "$dir/tidewire.deb"
	echo "$PACKAGE_SHA256  $dir/tidewire.deb" | sha256sum -c --quiet
	chmod -R a+rX "$dir" # apt reads the file as another user
	DEBIAN_FRONTEND=noninteractive apt-get install -y -q -o Dpkg::Options::=--force-confold "$dir/tidewire.deb"
	rm -r "$dir"
	echo "$PACKAGE_SHA256" >$etc/package
}

# parameter prints an SSM parameter of the cluster.
parameter() {
	aws ssm get-parameter --name "/$CLUSTER/$1" --with-decryption --query Parameter.Value --output text ||
		fail "cannot read the parameter /$CLUSTER/$1"
}

get_certificates() {
	local name
	(
		umask 077
		mkdir -p $etc/certs
		for name in ca.crt ca.key cluster.secret; do
			parameter $name >$etc/certs/$name.new
			mv $etc/certs/$name.new $etc/certs/$name
		done
		[ -d $etc/certs/clients/admin ] || tidewire cert client admin --certs $etc/certs >/dev/null 2>&1
		# The node adds its own address to this certificate, and keeps all names when it renews it.
		if [ ! -e $etc/certs/node.crt ]; then
			rm -rf $etc/certs/nodes
			tidewire cert node "$CLUSTER-$NODE" --host "$BALANCER" --certs $etc/certs >/dev/null 2>&1 ||
				fail "cannot make a certificate for $BALANCER"
			mv $etc/certs/nodes/*/node.key $etc/certs/nodes/*/node.crt $etc/certs
			rm -r $etc/certs/nodes
		fi
	)
	chown -R tidewire:tidewire $etc/certs
}

write_settings() {
	{
		echo "listen: $ADDRESS"
		echo "data: $mount"
		echo "certs: $etc/certs"
		echo "cluster.nodes: $ADDRESSES"
		cat $etc/setup.yaml
	} >$etc/tidewire.yaml
	# An older package does not know zones, and would not start with this setting.
	if TIDEWIRE_NODE_ZONE=$ZONE tidewire config check $etc/tidewire.yaml >/dev/null 2>&1; then echo "node.zone: $ZONE" >>$etc/tidewire.yaml; fi
	tidewire config check $etc/tidewire.yaml

	mkdir -p /etc/systemd/system/tidewire.service.d
	cat >/etc/systemd/system/tidewire.service.d/aws.conf <<-EOF
		# Without its disk, the node must not start. If the disk has grown, its file system grows too. The node renews its certificate itself.
		[Unit]
		RequiresMountsFor=$mount
		AssertPathIsMountPoint=$mount
		[Service]
		ExecStartPre=-+/usr/lib/systemd/systemd-growfs $mount
		ReadWritePaths=$etc/certs
	EOF
	cat >/etc/profile.d/tidewire.sh <<-EOF
		# root may do everything in the cluster
		if [ "\$(id -u)" = 0 ]; then export TIDEWIRE_SERVER=$ADDRESSES TIDEWIRE_CERTS=$etc/certs/clients/admin; fi
	EOF
}

# start_node starts the node and waits until it is ready.
start_node() {
	systemctl daemon-reload
	systemctl enable -q tidewire
	systemctl restart tidewire || fail "the node did not start: journalctl -u tidewire"
}

install_tools
prepare_disk
install_package
get_certificates
write_settings
start_node
systemctl enable -q --now tidewire-renew.timer
[ -z "$BACKUP" ] || systemctl enable -q --now tidewire-backup.timer
systemctl disable -q tidewire-setup
say "node $NODE is ready at $ADDRESS"
