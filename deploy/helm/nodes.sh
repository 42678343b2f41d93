#!/usr/bin/env bash
# Starts three nodes with the arguments and settings that the chart renders, without and with TLS. Each has its own
# network namespace. Clients use them under the name of the service, and from a network that reaches only the external
# addresses. check.sh runs this. Needs root, and tidewire, helm, curl and kcat on the PATH.
set -euo pipefail
if [ -z "${TW_NODES_DIR:-}" ]; then
	dir=$(mktemp -d /tmp/tw-nodes.XXXX)
	trap 'rm -rf "$dir"' EXIT
	mkdir -p /run/netns
	TW_NODES_DIR=$dir unshare --net --mount --pid --fork --kill-child --mount-proc "$0"
	exit
fi
chart=$(cd "$(dirname "$0")" && pwd)/tidewire
cd "$TW_NODES_DIR"
export no_proxy='*' XDG_CONFIG_HOME=$PWD
fail() { echo "nodes.sh: $*" >&2; tail -n 5 ./*.log >&2; exit 1; }
on() { timeout 30 ip netns exec "$@" || fail "$*"; }

plug() { # plug HOST NETWORK ADDRESS
	ip link add "$1-$2" master "$2" up type veth peer name "$2" netns "$1"
	ip -n "$1" address add "$3/24" dev "$2"
	ip -n "$1" link set dev "$2" up
	ip -n "$1" link set lo up
}
mount -t tmpfs tmpfs /run/netns
for network in pods wan; do ip link add $network up type bridge; done
for host in inside outside pod0 pod1 pod2; do ip netns add $host; done
plug inside pods 10.244.0.1
plug outside wan 192.0.2.1
echo '10.244.0.11 tidewire tidewire.shop tidewire.shop.svc tidewire.shop.svc.cluster.local own.example.org' >hosts
for i in 0 1 2; do
	plug pod$i pods 10.244.0.1$i
	plug pod$i wan 192.0.2.1$i
	printf '%s\n' "10.244.0.1$i tidewire-$i.tidewire-nodes.shop.svc" "192.0.2.1$i n$i.example.org" >>hosts
done
mount --bind hosts /etc/hosts

render() { # render ARGUMENT...: the objects and the notes
	helm install tidewire "$chart" --dry-run=client --namespace shop "$@" --values - >rendered <<-END
		config: {kafka: {enabled: true}, console: {hosts: own.example.org}}
		nats: {enabled: true}
		external:
		  addresses: [n0.example.org:7430, n1.example.org:7430, n2.example.org:7430]
		  natsAddresses: [n0.example.org:4230, n1.example.org:4230, n2.example.org:4230]
	END
}

start() { # start FLAG...
	local i args
	for i in 0 1 2; do
		awk -v key="  tidewire-$i.yaml: |" '!/^    / { on = $0 == key; next } on { print substr($0, 5) }' rendered >tidewire-$i.yaml
		read -r -a args < <(sed -n "/args: \[server/{s/args://; s/[][\",]//g; s/\$(POD_NAME)/tidewire-$i/g; s|/etc/tidewire/config/||p}" rendered)
		TIDEWIRE_CLUSTER_SECRET=a-secret-for-this-test ip netns exec pod$i tidewire "${args[@]}" --data "$scheme-$i" "$@" >$i.log 2>&1 &
	done
	for i in 0 1 2; do on inside tidewire health --quiet --wait 20s --server 10.244.0.1$i:7421; done
	on inside tidewire cluster status --wait 20s --server tidewire.shop.svc >/dev/null
}

use() { # use HOST ADDRESS: write to partitions at all leaders, and read the records in two protocols
	local p
	on inside tidewire stream create "$1" --partitions 3 --server tidewire.shop.svc >/dev/null
	for p in 0 1 2; do on "$1" kcat "${kcat[@]}" -b "$2" -P -t "$1" -p $p <<<kafka; done
	on "$1" curl "${curl[@]}" -d http "$scheme://$2/v1/publish/$1" >/dev/null
	on "$1" tidewire pub "$1" native --server "$2" >/dev/null
	on "$1" kcat "${kcat[@]}" -b "$2" -C -t "$1" -c 5 | sort >got
	on "$1" tidewire sub "$1" --from first --count 5 --server "$2" | sort >>got
	[ "$(xargs <got)" = "http kafka kafka kafka native http kafka kafka kafka native" ] || fail "$1 reads $(xargs <got)"
}

use_and_stop() {
	use inside tidewire.shop.svc:7420
	use outside n0.example.org:7430
	on inside tidewire cluster can-stop n1.example.org --wait 20s --server tidewire.shop.svc >/dev/null
	on outside bash -c 'until head -n 1 </dev/tcp/n0.example.org/4230 | grep -q n2.example.org:4230; do sleep 0.1; done'
	kill $(jobs -p)
	wait
}

scheme=http curl=(-fsS) kcat=(-q)
render --set insecure=true
start
on inside tidewire stream create names --server tidewire >/dev/null
for name in $(head -n 1 hosts); do on inside curl -fsS -d x "http://$name:7420/v1/publish/names" >/dev/null; done
for name in 10.244.0.11 tidewire{,-nodes,-ready,-1.tidewire-nodes}{,.shop,.shop.svc,.shop.svc.cluster.local}; do
	on inside curl -fsS -H "Host: $name:7421" http://10.244.0.11:7421/{metrics,readyz} >/dev/null
done
[ "$(on inside curl -s -o /dev/null -w '%{http_code}' -H 'Host: other.example' http://10.244.0.11:7421/metrics)" = 421 ] || fail "any name gets the metrics"
use_and_stop

render --set tls.secret=certs
tidewire cert init >certs.log 2>&1 || fail "cert init"
eval "$(grep '^  tidewire cert node' rendered)" >certs.log 2>&1 || fail "the notes make no certificate"
export TIDEWIRE_CERTS=certs
scheme=https
curl+=(--cacert certs/ca.crt --cert certs/client.crt --key certs/client.key)
kcat+=(-X security.protocol=SSL -X ssl.endpoint.identification.algorithm=https -X ssl.ca.location=certs/ca.crt
	-X ssl.certificate.location=certs/client.crt -X ssl.key.location=certs/client.key)
start --certs certs/nodes/tidewire
use_and_stop
