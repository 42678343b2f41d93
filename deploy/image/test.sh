#!/usr/bin/env bash
# Build the container image and run it: read-only, not as root, alone and as a cluster. Needs root, buildah, podman, runc, netavark,
# aardvark-dns and podman-compose. 1 minute.
set -euo pipefail
cd "$(dirname "$0")"
[ "$(id -u)" = 0 ] || { echo "run this as root" >&2; exit 69; }
for tool in buildah podman runc podman-compose; do
	command -v $tool >/dev/null || { echo "$tool is missing: install Debian's packages buildah podman runc netavark aardvark-dns conmon podman-compose" >&2; exit 69; }
done
dir=$(mktemp -d /tmp/tw-image.XXXX)
mkdir "$dir/nets"
cat >"$dir/containers.conf" <<-END
	[engine]
	cgroup_manager = "cgroupfs"
	runtime = "runc"
	events_logger = "file"
	[containers]
	default_ulimits = ["nofile=20000:20000", "nproc=32768:32768"]
	log_driver = "k8s-file"
	[network]
	network_backend = "netavark"
	network_config_dir = "$dir/nets"
END
cat >"$dir/storage.conf" <<-END
	[storage]
	driver = "vfs"
	graphroot = "$dir/store"
	runroot = "$dir/run"
END
export CONTAINERS_CONF=$dir/containers.conf CONTAINERS_STORAGE_CONF=$dir/storage.conf
# podman-compose takes the name of the network and of the containers from this.
export COMPOSE_PROJECT_NAME=${dir##*/}
cleanup() {
	podman-compose --file compose.yaml down --volumes >/dev/null 2>&1 || true
	podman rm --all --force --time 5 >/dev/null 2>&1 || true
	podman network prune --force >/dev/null 2>&1 || true
	rm -rf --one-file-system "$dir"
}
trap cleanup EXIT
step() { echo "== $*"; }
fail() { echo "$*" >&2; podman ps --all >&2; exit 1; }
await() { # await SECONDS COMMAND...
	local deadline=$((SECONDS + $1))
	shift
	until "$@" >"$dir/await" 2>&1; do
		((SECONDS < deadline)) || { cat "$dir/await" >&2; fail "not in time: $*"; }
		sleep 0.2
	done
}

step "build the image twice"
arch=$(go env GOARCH)
for run in 1 2; do
	(cd ../packages && go run . -commit v0.9.0 -platforms "linux/$arch" -only image -out "$dir/release$run") >"$dir/log" 2>&1 || { cat "$dir/log"; exit 1; }
done
cmp "$dir"/release1/*_image.tar "$dir"/release2/*_image.tar || fail "the same source gave two images"
podman load --quiet --input "$dir"/release1/tidewire_0.9.0_image.tar >"$dir/log"
image=$(podman images --format '{{.ID}}' | head -n 1)
podman tag "$image" localhost/tidewire:test
[ "$(podman image inspect --format '{{.Architecture}} {{.User}}' "$image")" = "$arch 65532:65532" ] || fail "wrong architecture or user"

step "run it read-only and without rights, with the data on a volume"
run=(podman run --rm --read-only --read-only-tmpfs=false --cap-drop all --security-opt no-new-privileges --network none)
"${run[@]}" --detach --name one --volume one:/var/lib/tidewire localhost/tidewire:test >/dev/null
await 20 podman exec one tidewire health --quiet
podman exec one tidewire stream create orders --subject 'orders.>' >/dev/null
podman exec one tidewire pub orders.new 'one espresso'
podman stop --time 30 one >/dev/null
"${run[@]}" --detach --name one --volume one:/var/lib/tidewire localhost/tidewire:test >/dev/null
await 20 podman exec one tidewire health --quiet
[ "$(podman exec one tidewire sub 'orders.>' --from first --count 1)" = "one espresso" ] || fail "the record is lost"
podman stop --time 30 one >/dev/null

step "a volume that is read-only, or belongs to another user, is refused with advice"
wrong() { # wrong CODE TEXT ARGUMENT...
	local code=0 want=$1 text=$2
	shift 2
	"${run[@]}" "$@" localhost/tidewire:test >"$dir/log" 2>&1 || code=$?
	[ "$code" = "$want" ] && grep -q "$text" "$dir/log" || { cat "$dir/log"; fail "exit code $code"; }
}
wrong 75 'writable file system' --volume one:/var/lib/tidewire:ro
mkdir -m 700 "$dir/foreign"
wrong 75 'let this user write' --volume "$dir/foreign:/var/lib/tidewire"

step "certificates and time zones are there"
at=$(podman image mount "$image")
grep -c BEGIN "$at/etc/ssl/certs/ca-certificates.crt"
[ -s "$at/usr/share/zoneinfo/Europe/Berlin" ] || fail "no time zones"
podman image unmount "$image" >/dev/null

step "three nodes with compose.yaml"
IMAGE=localhost/tidewire VERSION=test podman-compose --file compose.yaml up --detach >"$dir/log" 2>&1 || { cat "$dir/log"; fail "compose failed"; }
node() { podman exec "$(podman ps --quiet --filter "name=[_-]$1[_-]1")" tidewire "${@:2}"; }
await 60 node a cluster status --wait 1s
node a stream create orders --subject 'orders.>' >/dev/null
node b pub orders.new 'for three' | grep 'fsynced on [23] of 3'
podman kill "$(podman ps --quiet --filter 'name=[_-]a[_-]1')" >/dev/null
[ "$(node c sub 'orders.>' --from first --count 1)" = "for three" ] || fail "the record is lost"
echo ok
