#!/usr/bin/env bash
# Install, use, upgrade and remove the packages on a Debian system that runs in a container of systemd-nspawn, without a network. Its data
# are on a disk of their own. Needs root, mmdebstrap and systemd-nspawn (Debian's package systemd-container). 1 minute after the first run,
# which also makes the Debian system.
set -euo pipefail
cd "$(dirname "$0")"
[ "$(id -u)" = 0 ] || { echo "run this as root" >&2; exit 69; }
for tool in mmdebstrap systemd-nspawn mkfs.ext4; do
	command -v $tool >/dev/null || { echo "$tool is missing: install Debian's packages mmdebstrap, systemd-container and e2fsprogs" >&2; exit 69; }
done
debian=$PWD/../../build/tools/debian.tar
dir=$(mktemp -d /tmp/tw-packages.XXXX)
root=$dir/root
machine=

cleanup() {
	if [ -n "$machine" ]; then kill "$machine" 2>/dev/null && wait "$machine" 2>/dev/null || true; fi
	if mountpoint -q "$dir/disk"; then umount "$dir/disk"; fi
	rm -rf --one-file-system "$dir"
}
trap cleanup EXIT

step() { echo "== $*"; }
fail() {
	echo "$*" >&2
	inside journalctl -u tidewire -u tidewire-mirror -o cat -n 20 >&2 || true
	exit 1
}
# inside COMMAND...: run it in the machine, with input from this script's.
inside() { nsenter -t "$init" -m -u -i -n -p -r -w env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root LANG=C.UTF-8 DEBIAN_FRONTEND=noninteractive "$@"; }
state() { inside systemctl show --property "$1" --value tidewire; }
# await SECONDS COMMAND...: wait until it succeeds.
await() {
	local deadline=$((SECONDS + $1))
	shift
	until "$@" >"$dir/await" 2>&1; do
		((SECONDS < deadline)) || { cat "$dir/await" >&2; fail "not in time: $*"; }
		sleep 0.1
	done
}
# kept fails unless every record is there that this test published.
records=0
publish() {
	inside tidewire pub orders.new "record $records" >/dev/null
	records=$((records + 1))
}
kept() {
	local found
	found=$(inside timeout 20 tidewire sub 'orders.>' --from first --count "$records" | wc -l)
	[ "$found" = "$records" ] || fail "$found of $records records are there"
}
# runs VERSION fails unless the node has this version.
runs() {
	local version
	version=$(inside tidewire node show | sed -n 's/^version *\([^,]*\),.*/\1/p')
	[ "$version" = "$1" ] || { cat "$dir/log"; fail "the node has the version $version, not $1"; }
}

step "build the packages, of an older version too"
arch=$(go env GOARCH)
go run . -quick -only deb,rpm -commit v0.0.9 -platforms "linux/$arch" -out "$dir/old" >"$dir/log" || { cat "$dir/log"; exit 1; }
go run . -quick -only deb,rpm -commit v0.9.0 -platforms "linux/$arch" -out "$dir/new" >"$dir/log" || { cat "$dir/log"; exit 1; }

step "start a machine whose data have a disk of their own"
if [ ! -e "$debian" ]; then
	mkdir -p "${debian%/*}"
	mmdebstrap --quiet --format=tar --variant=apt --include=systemd,systemd-sysv,rpm bookworm "$debian.new"
	mv "$debian.new" "$debian"
fi
mkdir "$root" "$dir/disk"
tar -C "$root" -xf "$debian"
mkdir "$root/packages" "$root/var/lib/tidewire"
cp "$dir"/old/*.deb "$root/packages/old.deb"
cp "$dir"/old/*.rpm "$root/packages/old.rpm"
cp "$dir"/new/*.deb "$root/packages/new.deb"
cp "$dir"/new/*.rpm "$root/packages/new.rpm"
truncate -s 2G "$dir/disk.img"
mkfs.ext4 -q "$dir/disk.img"
mount -o loop "$dir/disk.img" "$dir/disk"
[ -d "$dir/disk/lost+found" ]
mkdir -p /run/systemd/nspawn
systemd-nspawn --quiet --directory "$root" --bind "$dir/disk:/var/lib/tidewire" --boot --register=no --keep-unit --private-network \
	--machine "${dir##*/tw-}" --console=pipe </dev/null >"$dir/console" 2>&1 &
machine=$!
booted() {
	init=$(pgrep -P "$machine" | head -n 1) && [ -n "$init" ] && inside systemctl is-system-running | grep -qE 'running|degraded'
}
await 60 booted

step "install, and publish the first record"
began=$(date +%s%N)
inside apt-get install -y -q /packages/old.deb >"$dir/log" 2>&1 || { cat "$dir/log"; fail "not installed"; }
grep -q 'systemctl enable --now tidewire' "$dir/log" || fail "the package does not say how to start the node"
[ "$(state ActiveState)" = inactive ] || fail "the node runs before it was configured"
inside systemctl --quiet enable --now tidewire
inside tidewire stream create orders --subject 'orders.>' >/dev/null
publish
took=$((($(date +%s%N) - began) / 1000000))
echo "   after $took ms; on an idle machine it should take less than 10 s"
kept
[ "$(inside stat -c %U:%a /var/lib/tidewire)" = tidewire:750 ] || fail "others can read the data"

step "kill the node"
inside systemctl kill --kill-whom main --signal KILL tidewire
await 20 inside tidewire health --quiet
[ "$(state NRestarts)" = 1 ] || fail "the service did not start again"
kept

step "the node crashes"
inside systemctl kill --kill-whom main --signal SEGV tidewire # Go ends as it does after a panic
restarted() { [ "$(state NRestarts) $(state ActiveState)" = "2 active" ]; }
await 30 restarted
kept

step "reload the settings"
inside sh -c 'printf "limits:\n  max-requests: 600\n" >>/etc/tidewire/tidewire.yaml'
inside systemctl reload tidewire
await 10 sh -c "$(declare -f inside); init=$init; inside tidewire config show --node | grep -q 'max-requests.*600'"

step "install the same version again"
process=$(state MainPID)
inside apt-get install -y -q --reinstall /packages/old.deb >"$dir/log" 2>&1 || { cat "$dir/log"; fail "not installed"; }
[ "$(state MainPID)" != "$process" ] || { cat "$dir/log"; fail "the node did not restart"; }
kept

step "upgrade with settings that the new version does not know"
inside sh -c 'echo "old-setting: 5" >>/etc/tidewire/tidewire.yaml'
inside apt-get install -y -q /packages/new.deb >"$dir/log" 2>&1 || { cat "$dir/log"; fail "the upgrade failed"; }
grep -q 'still runs the old version' "$dir/log" || { cat "$dir/log"; fail "the package does not say what is wrong"; }
runs 0.0.9
publish
kept
inside sed -i '/old-setting/d' /etc/tidewire/tidewire.yaml
inside systemctl restart tidewire
runs 0.9.0
inside grep -q 'max-requests: 600' /etc/tidewire/tidewire.yaml || fail "the settings were replaced"
kept

step "upgrade a running node"
inside apt-get install -y -q --allow-downgrades /packages/old.deb >"$dir/log" 2>&1 || { cat "$dir/log"; fail "the downgrade failed"; }
inside apt-get install -y -q /packages/new.deb >"$dir/log" 2>&1 || { cat "$dir/log"; fail "the upgrade failed"; }
runs 0.9.0
kept

step "start with wrong settings: the service does not try again"
inside systemctl stop tidewire
inside sh -c 'echo "wrong-setting: 5" >>/etc/tidewire/tidewire.yaml'
! inside systemctl start tidewire 2>/dev/null || fail "it runs with a wrong setting"
[ "$(state ActiveState) $(state ExecMainStatus)" = "failed 78" ] || fail "$(state ActiveState) $(state ExecMainStatus)"
inside sed -i '/wrong-setting/d' /etc/tidewire/tidewire.yaml

step "start with a wrong flag: the service does not try again"
mkdir -p "$root/etc/systemd/system/tidewire.service.d"
printf '[Service]\nExecStart=\nExecStart=/usr/bin/tidewire server --wrong-flag\n' >"$root/etc/systemd/system/tidewire.service.d/flag.conf"
inside systemctl daemon-reload
! inside systemctl start tidewire 2>/dev/null || fail "it runs with a wrong flag"
[ "$(state ActiveState) $(state ExecMainStatus)" = "failed 2" ] || fail "$(state ActiveState) $(state ExecMainStatus)"
rm -r "$root/etc/systemd/system/tidewire.service.d"
inside systemctl daemon-reload

step "start while the port is in use: the service tries until it is free"
inside tidewire server --data /tmp/other >/dev/null 2>&1 &
await 10 inside tidewire health --quiet
inside systemctl start --no-block tidewire
await 20 sh -c "$(declare -f inside); init=$init; inside journalctl -u tidewire -o cat | grep -q 'is in use'"
inside sh -c 'kill $(cat /tmp/other/lock)'
await 20 inside systemctl --quiet is-active tidewire
kept

step "start after the data were copied back as root"
inside systemctl stop tidewire
inside chown -R root:root /var/lib/tidewire
inside systemctl start tidewire
kept

step "mirror between two more nodes, each with its own CA"
mirror() { inside systemctl show --property "$1" --value tidewire-mirror; }
mirror_is() { [ "$(mirror ActiveState) $(mirror ExecMainStatus)" = "$1" ]; }
# copied TEXT publishes it at the source, and waits for it at the target.
copied() {
	inside tidewire pub orders.new "$1" --server 127.0.0.1:7520 --certs /tmp/source >/dev/null
	await 30 inside sh -c "timeout 2 tidewire sub orders.new --from first --server 127.0.0.1:7620 --certs /tmp/target | grep '$1'"
}
start_node() { # start_node NAME ADDRESS
	inside systemd-run --quiet --unit "$1" tidewire server --data "/tmp/$1-data" --listen "$2" --certs "/tmp/$1"
	await 20 inside tidewire cluster status --server "$2" --certs "/tmp/$1"
}
for side in source:7520 target:7620; do
	name=${side%:*}
	inside tidewire cert init --certs "/tmp/$name" >"$dir/log" 2>&1 || { cat "$dir/log"; fail "no certificates"; }
	start_node "$name" "127.0.0.1:${side#*:}"
	inside install -D -m 640 -g tidewire -t "/etc/tidewire/$name" "/tmp/$name"/{ca.crt,client.crt,client.key}
done
inside tidewire stream create orders --subject 'orders.>' --server 127.0.0.1:7520 --certs /tmp/source >/dev/null
options=$(sed -n '/^OPTIONS=/{s/10.0.0.1/127.0.0.1:7520/; s/10.1.0.1/127.0.0.1:7620/; p}' ../../docs/guides/packages.md)
echo "$options" >"$root/etc/tidewire/mirror"
inside systemctl --quiet enable --now tidewire-mirror
copied "at first"

step "kill the mirror, and let it crash"
for signal in KILL SEGV; do
	inside systemctl kill --kill-whom main --signal $signal tidewire-mirror
	copied "after $signal"
done
[ "$(mirror NRestarts)" = 2 ] || fail "the mirror has restarted $(mirror NRestarts) times"

step "an upgrade restarts the mirror"
process=$(mirror MainPID)
inside apt-get install -y -q --reinstall /packages/new.deb >"$dir/log" 2>&1 || { cat "$dir/log"; fail "not installed"; }
[ "$(mirror MainPID)" != "$process" ] || fail "the mirror did not restart"
copied "after the upgrade"

step "start the mirror with a wrong flag: the service does not try again"
echo "$options --wrong-flag" >"$root/etc/tidewire/mirror"
inside systemctl restart tidewire-mirror || true
await 10 mirror_is "failed 2"
await 10 inside sh -c 'journalctl -u tidewire-mirror -o cat | grep -e --wrong-flag'
echo "$options" >"$root/etc/tidewire/mirror"
inside systemctl start tidewire-mirror
copied "after the correction"

step "the source is lost: a promotion ends the mirror, and it ends again if it is started when the source is back"
inside systemctl stop source
inside tidewire mirror promote --all --to 127.0.0.1:7620 --certs /tmp/target --source-lost --yes >/dev/null
await 30 mirror_is "inactive 0"
start_node source 127.0.0.1:7520
inside systemctl start tidewire-mirror
await 30 mirror_is "inactive 0"
inside systemctl stop source target

step "remove, install again, purge"
inside apt-get remove -y -q tidewire >"$dir/log" 2>&1 || { cat "$dir/log"; fail "not removed"; }
! inside bash -c ": </dev/tcp/127.0.0.1/7420" 2>/dev/null || fail "the node still runs"
[ -e "$dir/disk/node.json" ] && [ -e "$root/etc/tidewire/tidewire.yaml" ] || fail "remove deleted data or settings"
inside apt-get install -y -q /packages/new.deb >"$dir/log" 2>&1 || { cat "$dir/log"; fail "not installed again"; }
inside systemctl --quiet enable --now tidewire
kept
inside apt-get purge -y -q tidewire >"$dir/log" 2>&1 || { cat "$dir/log"; fail "not purged"; }
left=$(ls "$dir/disk")
[ "$left" = lost+found ] && [ ! -e "$root/etc/tidewire" ] || fail "purge left $left"

step "install, upgrade and remove the rpm"
inside rpm --install --nodeps /packages/old.rpm >"$dir/log" 2>&1 || { cat "$dir/log"; fail "rpm failed"; }
inside systemctl --quiet enable --now tidewire
inside tidewire stream create orders --subject 'orders.>' >/dev/null
[ -s "$root/usr/share/tidewire/proto/log/v1/log.proto" ] || fail "the rpm has no .proto files"
records=0
publish
inside rpm --upgrade --nodeps /packages/new.rpm >"$dir/log" 2>&1 || { cat "$dir/log"; fail "rpm failed"; }
runs 0.9.0
kept
inside rpm --erase tidewire >"$dir/log" 2>&1 || { cat "$dir/log"; fail "rpm failed"; }
[ -e "$dir/disk/node.json" ] || fail "remove deleted data"
! inside bash -c ": </dev/tcp/127.0.0.1/7420" 2>/dev/null || fail "the node still runs"
echo ok
