#!/usr/bin/env bash
# The part of test.sh that runs in a network namespace of its own.
set -euo pipefail
ip link set lo up
cd "$SCRATCH/live"
export AWS_ENDPOINT_URL=http://127.0.0.1:5000 AWS_DEFAULT_REGION=eu-central-1 TF_VAR_package=$PACKAGE TF_IN_AUTOMATION=1
declare -A disk node # the loop device and the process of each node
moto=

finish() {
	local status=$?
	set +e
	if [ $status != 0 ]; then tail -n 40 "$SCRATCH"/node*.log "$SCRATCH/terraform.log"; fi
	for n in "${!node[@]}"; do stop "$n"; done
	for n in "${!disk[@]}"; do losetup -d "${disk[$n]}"; done
	[ -z "$moto" ] || kill "$moto"
	wait
}
trap finish EXIT

step() { printf '== %s\n' "$*"; }
fail() { echo "FAIL: $*" >&2; exit 1; }
apply() { terraform apply -no-color -auto-approve -input=false "$@" >"$SCRATCH/terraform.log" 2>&1 || fail "terraform apply $*"; }
# output prints a part of the module's outputs: output 'o["nodes"]["1"]["disk"]'
output() { terraform output -json tidewire | python3 -c "import json, sys; o = json.load(sys.stdin); v = $1; print(v if isinstance(v, str) else json.dumps(v))"; }
address() { output "o['nodes']['$1']['address']"; }
new_disk() { # new_disk NODE GIB: an empty disk
	[ -z "${disk[$1]:-}" ] || losetup -d "${disk[$1]}"
	rm -f "$SCRATCH/disk$1"
	truncate -s "$2G" "$SCRATCH/disk$1"
	disk[$1]=$(losetup --show -f "$SCRATCH/disk$1")
}

scramble() { head -c "$2" /dev/urandom | dd of="$1" bs=1M conv=notrunc status=none; } # scramble FILE BYTES: as a new encrypted disk may read

# container NODE ARGUMENT...: runs systemd-nspawn with the disk of a node, on a fresh copy of the image. Its link in /dev has the disk's ID,
# as on an instance.
container() {
	local n=$1 seed=$SCRATCH/seed$1 volume
	shift
	volume=$(output "o['nodes']['$n']['disk']")
	mkdir -p "$seed"
	cat >"$seed/disk.conf" <<-EOF
		d /dev/disk/by-id
		L /dev/disk/by-id/nvme-Amazon_Elastic_Block_Store_${volume/-/} - - - - ${disk[$n]}
	EOF
	cat >"$seed/environment.conf" <<-EOF
		[Manager]
		DefaultEnvironment=AWS_ENDPOINT_URL=$AWS_ENDPOINT_URL AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=test AWS_EC2_METADATA_DISABLED=true
	EOF
	printf 'datasource_list: [NoCloud]\nnetwork: {config: disabled}\n' >"$seed/cloud.cfg"
	SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 exec systemd-nspawn -q --capability=CAP_SYS_RESOURCE,CAP_SYS_ADMIN --register=no --keep-unit -M "tidewire-$$-$n" -D "$ROOT" --volatile=overlay --network-namespace-path=/proc/$$/ns/net --console=read-only \
		--bind="${disk[$n]}" --bind-ro="$seed:/var/lib/cloud/seed/nocloud" --bind-ro="$seed/cloud.cfg:/etc/cloud/cloud.cfg.d/99-test.cfg" \
		--bind-ro="$seed/disk.conf:/etc/tmpfiles.d/disk.conf" --bind-ro="$seed/environment.conf:/etc/systemd/system.conf.d/test.conf" "$@"
}

# start NODE: boots the instance that Terraform has made for a node, with its user data.
start() {
	local instance
	instance=$(output "o['nodes']['$1']['instance']")
	mkdir -p "$SCRATCH/seed$1"
	aws ec2 describe-instance-attribute --instance-id "$instance" --attribute userData --query UserData.Value --output text | base64 -d >"$SCRATCH/seed$1/user-data"
	echo "{instance-id: $instance}" >"$SCRATCH/seed$1/meta-data"
	container "$1" -b >"$SCRATCH/node$1.log" 2>&1 &
	node[$1]=$!
}
stop() { # stop NODE: shuts the instance down
	kill -TERM "${node[$1]}"
	wait "${node[$1]}" || true
	unset "node[$1]"
}
inside() { # inside NODE COMMAND...: runs a command on an instance
	local leader
	leader=$(pgrep -P "${node[$1]}" | head -n 1)
	shift
	nsenter -t "$leader" -m -p -- "$@"
}
on() { inside "$1" bash -lc '"$@"' - "${@:2}"; } # as the guide defines it, but without SSH
guide() { # guide WORDS: prints the commands of the guide's block that has these words
	awk -v words="$1" '/^```sh/ { block = ""; inside = 1; next } /^```/ { if (inside && index(block, words)) printf "%s", block; inside = 0 } inside { block = block $0 "\n" }' "$GUIDE"
}
tidewire() { "$SCRATCH/deb/usr/bin/tidewire" "$@" --certs "$SCRATCH/certs" --server "$(address 1),$(address 2),$(address 3)"; }

# node_at prints what the cluster knows of a node: node_at 2 'n["incarnation"]'
node_at() {
	tidewire cluster status -o json | python3 -c "import json, sys; n = next(n for n in json.load(sys.stdin)['nodes'] if n['address'] == '$(address "$1")'); print($2)"
}

dpkg-deb -x "$PACKAGE" "$SCRATCH/deb"
moto_server -H 127.0.0.1 -p 5000 >"$SCRATCH/moto.log" 2>&1 &
moto=$!
until aws ssm describe-parameters >/dev/null 2>&1; do kill -0 $moto || fail "moto does not run"; done

step "apply, and no drift"
cat >"$SCRATCH/module/moto_override.tf" <<'EOF'
# moto applies the policy to all requests, also to those that its condition excludes.
resource "aws_s3_bucket_policy" "this" {
  count = 0
}
EOF
apply
apply # moto keeps the descriptions of some rules only from an update
terraform plan -no-color -detailed-exitcode >"$SCRATCH/terraform.log" || fail "the state drifts"

step "three instances form a cluster"
aws s3 mb s3://elsewhere >/dev/null
mkdir "$SCRATCH/build"
ln -s "$SCRATCH/deb/usr/bin/tidewire" "$SCRATCH/build/"
(cd "$SCRATCH" && eval "$(guide put-parameter)") >/dev/null 2>&1
new_disk 1 10
new_disk 2 10
new_disk 3 2
scramble "${disk[3]}" 2G
for n in 1 2 3; do start $n; done
tidewire cluster status --wait 5m >/dev/null
eval "$(guide "stream create")"
ids=$(output "[o['nodes'][n]['instance'] for n in '13']")

step "programs that check the name of a server accept each node under the name of the load balancer"
balancer=$(output 'o["address"].split(":")[0]')
for n in 1 2 3; do
	openssl s_client -connect "$(address $n)" -CAfile "$SCRATCH/certs/ca.crt" -verify_return_error -verify_hostname "$balancer" </dev/null >/dev/null 2>&1 ||
		fail "the certificate of node $n is not for $balancer"
done

step "the certificate of the admin is renewed on every node"
expire() { # expire NODE: replaces the certificate of its admin by one that has expired
	local client=/etc/tidewire/certs/clients/admin/client
	inside "$1" cat $client.key $client.crt >"$SCRATCH/admin.pem"
	openssl x509 -x509toreq -copy_extensions copyall -in "$SCRATCH/admin.pem" -key "$SCRATCH/admin.pem" |
		openssl x509 -req -copy_extensions copyall -CA "$SCRATCH/certs/ca.crt" -CAkey "$SCRATCH/certs/ca.key" -days 0 2>/dev/null |
		inside "$1" tee $client.crt >/dev/null
	! on "$1" tidewire stream ls >/dev/null 2>&1 || fail "an expired certificate works"
}
expire 2
inside 2 systemctl is-active -q tidewire-renew.timer || fail "no renewal is planned"
inside 2 systemctl start tidewire-renew
on 2 tidewire stream ls >/dev/null

step "only a complete backup is reported to the alarm"
reports() { # prints how many values the metric of the alarm has
	local metric
	metric=$(aws cloudwatch describe-alarms --alarm-names tidewire-backup --query 'MetricAlarms[0].{Namespace: Namespace, MetricName: MetricName, Dimensions: Dimensions}')
	aws cloudwatch get-metric-statistics --cli-input-json "$metric" --statistics Sum --period 7200 --query 'length(Datapoints)' \
		--start-time "$(date -u -d '-1 hour' +%FT%TZ)" --end-time "$(date -u -d '+1 hour' +%FT%TZ)"
}
aws s3 rb s3://elsewhere >/dev/null
! inside 1 systemctl start tidewire-backup 2>/dev/null || fail "a backup without a bucket succeeds"
[ "$(reports)" = 0 ] || fail "a backup that failed was reported"
aws s3 mb s3://elsewhere >/dev/null

step "a backup, after the certificate of the admin has expired"
expire 1
inside 1 systemctl start tidewire-backup || fail "$(inside 1 journalctl -u tidewire-backup | tail)"
inside 1 systemctl is-active -q tidewire-backup.timer || fail "no backup is planned"
[ -n "$(aws s3 ls --recursive s3://elsewhere/)" ] || fail "the backup is empty"
[ "$(reports)" = 1 ] || fail "the backup was not reported"

step "a replaced instance keeps its disk and its identity, and uses all of a disk that has grown"
apply -var disk_gib=12 -replace='module.tidewire.aws_instance.node["2"]'
[ "$(output "[o['nodes'][n]['instance'] for n in '13']")" = "$ids" ] || fail "other instances were replaced too"
stop 2
truncate -s 12G "$SCRATCH/disk2"
losetup -c "${disk[2]}"
start 2
tidewire cluster status --wait 5m
[ "$(tidewire sub 'orders.>' --from first --count 1)" = espresso ] || fail "the record is lost"
[ "$(node_at 2 'n["incarnation"]')" = 1 ] || fail "not the same node: $(node_at 2 n)"
# Where the machine does not let root grow a file system, it has at least tried.
[[ $(inside 2 journalctl -u tidewire) == *"resize"*" to $((12 << 30)) bytes"* ]] || fail "the file system has not grown"

step "the guide restarts one node after the other"
started() { for n in 1 2 3; do inside $n systemctl show -p InvocationID --value tidewire; done; }
before=$(started)
eval "$(guide "can_stop()")"
eval "$(guide "systemctl restart")"
! started | grep -xF "$before" || fail "a node was not restarted"
tidewire cluster status --wait 5m

step "a lost disk: the new one takes the place of the old"
apply -var disk_gib=12 -replace='module.tidewire.aws_ebs_volume.data["3"]' -replace='module.tidewire.aws_instance.node["3"]'
stop 3
new_disk 3 12
start 3
tidewire cluster status --wait 5m
[ "$(node_at 3 'n["incarnation"]')" = 2 ] || fail "node 3 did not replace the old one: $(node_at 3 n)"

step "two more nodes"
apply -var disk_gib=12 -var nodes=5
for n in 4 5; do new_disk $n 12; start $n; done
until [ "$(tidewire cluster status -o json | grep -c '"reachable": true')" = 5 ]; do :; done
tidewire cluster status --wait 5m
for n in 1 2 3 4 5; do stop $n; done

step "a disk with data is never formatted"
file=$SCRATCH/disk1
refuses() { # refuses WHAT COMMAND...: fills a disk by COMMAND, and expects that setup.sh refuses it
	local what=$1 before answer
	shift
	losetup -d "${disk[1]}"
	rm "$file"
	truncate -s 1G "$file"
	"$@"
	disk[1]=$(losetup --show -f "$file")
	before=$(sha256sum "$file")
	answer=$(container 1 --bind-ro="$SCRATCH/module/setup.sh:/run/setup.sh" bash -c \
		"mkdir -p /dev/disk/by-id; ln -s ${disk[1]} /dev/disk/by-id/nvme-Amazon_Elastic_Block_Store_vol1; VOLUME=vol-1 SNAPSHOT=${snapshot:-} bash /run/setup.sh" 2>&1) && fail "$what: accepted"
	[[ $answer == *"so it stays as it is"* ]] || fail "$what: $answer"
	[ "$(sha256sum "$file")" = "$before" ] || fail "$what: changed"
}
put() { dd of="$file" bs=1 seek="$1" conv=notrunc status=none; } # put POSITION: writes the input there
partitions() { # one of Linux, in a table of DOS
	printf '\0\0\2\0\x83\0\2\0\1\0\0\0\xff\7\0\0' | put 446
	printf '\x55\xaa' | put 510
}
refuses "another file system" mkfs.ext4 -q -L data "$file"
refuses "a partition table" partitions
refuses "unknown data near the begin" put 20000000 <<<'precious'
refuses "unknown data near the end" put 1073741000 <<<'precious'
damaged() { # damaged BYTES: our file system on an encrypted disk, whose begin reads as random bytes
	scramble "$file" 1G
	mkfs.ext4 -q -E nodiscard -L tidewire "$file"
	scramble "$file" "$1"
}
partly_random() { scramble "$file" 100M; }
refuses "a damaged superblock" damaged 4K
refuses "a file system of which only later copies of the superblock are left" damaged 200M
refuses "compressed data on an empty disk" partly_random
snapshot=snap-1 refuses "a snapshot of encrypted data" scramble "$file" 1G

step "destroy"
aws s3 rb --force s3://elsewhere >/dev/null
# moto never detaches the address of a terminated instance, as AWS does, so Terraform could not delete it.
for address in $(aws ec2 describe-network-interfaces --query 'NetworkInterfaces[].NetworkInterfaceId' --output text); do
	aws ec2 delete-network-interface --network-interface-id "$address"
done
terraform destroy -no-color -auto-approve -var nodes=5 >"$SCRATCH/terraform.log" 2>&1 || fail "terraform destroy"
[ "$(aws ec2 describe-volumes --query 'Volumes[].VolumeId' --output text)" = "" ] || fail "disks are left"
[ "$(aws s3api list-buckets --query 'Buckets[].Name' --output text)" = "" ] || fail "a bucket is left"
step "all passed"
