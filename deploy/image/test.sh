#!/usr/bin/env bash
# Build the container image and run it: read-only, not as root, alone and as a cluster. Needs root, buildah, podman, runc, netavark,
# aardvark-dns, podman-compose and ss. 2 minutes.
#
# The containers run under deploy/tools/contain, because their network would change the host's sysctls and firewall.
set -euo pipefail
cd "$(dirname "$0")"
[ "$(id -u)" = 0 ] || { echo "run this as root" >&2; exit 69; }
for tool in buildah podman runc podman-compose ss; do
	command -v $tool >/dev/null || { echo "$tool is missing: install Debian's packages buildah podman runc netavark aardvark-dns conmon podman-compose iproute2" >&2; exit 69; }
done
dir=${TW_IMAGE_DIR:-$(mktemp -d /tmp/tw-image.XXXX)}
mkdir -p "$dir/nets"
cat >"$dir/containers.conf" <<-END
	[engine]
	cgroup_manager = "cgroupfs"
	runtime = "runc"
	events_logger = "file"
	[containers]
	default_ulimits = ["nofile=20000:20000", "nproc=32768:32768"]
	pids_limit = 0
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

arch=$(go env GOARCH)
if [ -z "${TW_IMAGE_DIR:-}" ]; then
	trap 'rm -rf --one-file-system "$dir"' EXIT
	step "build the image twice"
	for run in 1 2; do
		(cd ../packages && go run . -commit v0.9.0 -platforms "linux/$arch" -only image -out "$dir/release$run") >"$dir/log" 2>&1 || { cat "$dir/log"; exit 1; }
	done
	cmp "$dir"/release1/*_image.tar "$dir"/release2/*_image.tar || { echo "the same source gave two images" >&2; exit 1; }
	TW_IMAGE_DIR=$dir TMPDIR=$dir ../tools/contain ./test.sh
	exit
fi

../tools/contain --check
ip link set lo up
image=$(podman pull --quiet "oci-archive:$dir/release1/tidewire_0.9.0_image.tar") # as docs/guides/packages.md does
podman image exists localhost/tidewire:0.9.0 || fail "the image has another name"
podman tag "$image" localhost/tidewire:test
[ "$(podman image inspect --format '{{.Architecture}} {{.User}}' "$image")" = "$arch 65532:65532" ] || fail "wrong architecture or user"

step "run it read-only and without rights, with the data on a volume"
run=(podman run --rm --read-only --read-only-tmpfs=false --cap-drop all --security-opt no-new-privileges --network none)
"${run[@]}" --detach --name one --volume one:/var/lib/tidewire localhost/tidewire:test >/dev/null
await 20 podman exec one tidewire health --quiet
podman exec one tidewire stream create orders --subject 'orders.>' >/dev/null
podman exec one tidewire pub orders.new 'one espresso'
podman stop --time 30 one >/dev/null
await 20 sh -c '! podman container exists one' # --rm works in the background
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

step "three nodes with compose.yaml, used from the host"
unset IMAGE PULL_POLICY INSECURE
export VERSION=test PORT_A=22110 PORT_B=22111 PORT_C=22112
compose() { podman-compose --file compose.yaml "$@" >"$dir/log" 2>&1 || { cat "$dir/log"; fail "compose failed"; }; }
container() { echo "tidewire-$1.localhost"; }
tidewire() { "$dir/tidewire" "${@:2}" --server "127.0.0.1:$1"; } # tidewire PORT ARGUMENT...
if podman-compose --file compose.yaml up --detach >"$dir/log" 2>&1; then fail "Compose turns authentication off unasked"; fi
grep -q INSECURE=true "$dir/log" || { cat "$dir/log"; fail "the refusal does not name the variable"; }
export INSECURE=true
compose up --detach
podman cp "$(container a):/usr/local/bin/tidewire" "$dir/tidewire"
await 60 tidewire $PORT_A cluster status --wait 1s
for node in a b c; do await 20 podman exec "$(container $node)" tidewire health --quiet; done
"$dir/tidewire" health --quiet --server "tidewire-b.localhost:$PORT_B"
tidewire $PORT_A why >"$dir/log" || { cat "$dir/log"; fail "why, which asks every node, finds a problem"; }
tidewire $PORT_A stream create orders --subject 'orders.>' >/dev/null
for port in $PORT_A $PORT_B $PORT_C; do # two of them do not lead, so the client must reach the address of the leader
	tidewire "$port" pub orders.new 'for three' | grep 'fsynced on [23] of 3'
	listens=$(ss -Hlntu "sport = :$port" | awk '{ print $5 }' | sort -u)
	[ "$listens" = "127.0.0.1:$port" ] || fail "a node listens on $listens"
done

step "a node that crashes starts again, and the cluster works without one that is stopped"
restarts() { [ "$(podman inspect --format '{{.RestartCount}} {{.State.Status}}' "$(container "$1")")" = "$2" ]; }
kill -SEGV "$(podman inspect --format '{{.State.Pid}}' "$(container b)")"
await 30 restarts b "1 running"
await 60 tidewire $PORT_B cluster status --wait 1s
podman stop "$(container a)" >/dev/null
tidewire $PORT_B pub orders.new 'for two' >/dev/null
[ "$(podman exec "$(container c)" tidewire sub 'orders.>' --from first --count 4 | uniq | paste -sd ,)" = "for three,for two" ] || fail "a record is lost"

step "compose.external.yaml gives clients addresses of the host"
compose down
EXTERNAL_A=22113 EXTERNAL_B=22114 EXTERNAL_C=22115 compose --file compose.external.yaml up --detach
await 60 tidewire 22113 cluster status --wait 1s
for port in 22113 22114 22115; do tidewire $port pub orders.new 'from outside' >/dev/null; done
tidewire 22113 stream info orders | grep '127.0.0.1:2211[345]' || fail "a client does not learn the external address of the leader"

step "a node with a wrong setting does not start again for ever"
compose down
SECRET=short compose up --detach a
await 120 restarts a "20 exited"
echo ok
