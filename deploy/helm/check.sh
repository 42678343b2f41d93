#!/usr/bin/env bash
# Lints the chart, and lets a real API server check what it renders: unknown fields, wrong values, ports and mounts that do not exist. The settings
# are checked by tidewire itself. Then nodes.sh runs them. Takes about 30 seconds, and needs root for a network of its own.
set -euo pipefail
cd "$(dirname "$0")"
root=$(cd ../.. && pwd)
if [ -z "${TW_CHECK_DIR:-}" ]; then
	PATH=$root/build:$(../tools/path helm kubectl kube-apiserver etcd kcat jq)
	dir=$(mktemp -d /tmp/tw-check.XXXX)
	trap 'rm -rf "$dir"' EXIT
	TW_CHECK_DIR=$dir unshare --net --pid --fork --kill-child --mount-proc "$PWD/check.sh"
	./nodes.sh
	exit
fi

work=$TW_CHECK_DIR
ip link set lo up
etcd --data-dir "$work/etcd" --unsafe-no-fsync >"$work/etcd.log" 2>&1 &
openssl genrsa -out "$work/key" 2048 2>/dev/null
echo 'admin,admin,1,"system:masters"' >"$work/tokens"
# Kubernetes copies the zone of a machine to its pods from 1.35 on, and in 1.34 with a feature gate.
minor=$(kube-apiserver --version | cut -d . -f 2) gates=()
((minor != 34)) || gates=(--feature-gates=PodTopologyLabelsAdmission=true)
kube-apiserver "${gates[@]}" --etcd-servers=http://127.0.0.1:2379 --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --endpoint-reconciler-type=none --cert-dir="$work/pki" \
	--token-auth-file="$work/tokens" --service-cluster-ip-range=10.96.0.0/16 --service-account-issuer=https://check --service-account-key-file="$work/key" \
	--service-account-signing-key-file="$work/key" --disable-admission-plugins=ServiceAccount,Priority >"$work/server.log" 2>&1 &
kube() { kubectl --server=https://127.0.0.1:6443 --token=admin --insecure-skip-tls-verify "$@"; }

check() { # check NAME ARGUMENT...: render, and check the objects and the settings
	local name=$1
	shift
	helm template "$name" tidewire --namespace default "$@" >"$work/$name.yaml"
	awk '/^    listen:/ { on = 1 } on && !/^    / { exit } on' "$work/$name.yaml" | sed 's/^    //' >"$work/tidewire.yaml"
	mkdir -p "$work/certs"
	sed -i "s|^certs: .*|certs: $work/certs|" "$work/tidewire.yaml"
	tidewire config check "$work/tidewire.yaml" >/dev/null
}
open=(--set insecure=true)
helm lint --strict --quiet tidewire "${open[@]}"
check defaults "${open[@]}"
for values in values/*.yaml; do
	helm lint --strict --quiet tidewire --values "$values" --set tls.secret=certs
	check "$(basename "$values" .yaml)" --values "$values" --set tls.secret=certs
done

fail() { echo "$*" >&2; exit 1; }
label=$(sed -n "/name: TIDEWIRE_NODE_ZONE/{n;s/.*metadata.labels\['\(.*\)'\].*/\1/p}" "$work/defaults.yaml")
[ -n "$label" ] || fail "a node does not get its zone from a label of its pod"
grep -q "topologyKey: $label$" "$work/defaults.yaml" || fail "the pods are not spread by the label $label"
grep -q 'whenUnsatisfiable: ScheduleAnyway' "$work/defaults.yaml" || fail "a pod needs a machine with a zone"
grep -q -F 'config/$(POD_NAME).yaml' "$work/everything.yaml" || fail "with zone.pods, a pod does not read its own file"
! grep -q TIDEWIRE_NODE_ZONE "$work/everything.yaml" || fail "the environment overrides zone.pods"
zones=$(awk '/^  everything-tidewire-[0-9]+.yaml:/ { printf " %d:", pod++ } /^    node.zone:/ { printf "%s", $2 }' "$work/everything.yaml")
[ "$zones" = ' 0:"eu-1a" 1:"2" 2: 3:"eu-1a" 4:' ] || fail "zone.pods gives the pods these zones:$zones"

pulls() { # pulls 'IMAGE POLICY' ARGUMENT...: all containers have this image and pull policy
	local got
	got=$(helm template tidewire tidewire --set tls.secret=certs "${@:2}" |
		awk '$1 == "image:" { sub(/:[^:]*$/, "", $2); image = $2 } $1 == "imagePullPolicy:" { print image, $2 }' | sort -u)
	[ "$got" = "$1" ] || fail "with '${*:2}', the containers have $got, want $1"
}
pulls 'localhost/tidewire Never'
pulls 'localhost/tidewire Never' --values values/everything.yaml --set image.repository=localhost/tidewire
pulls 'localhost:5000/tidewire IfNotPresent' --set image.repository=localhost:5000/tidewire
pulls 'registry.example.org/tidewire Always' --values values/everything.yaml

for wrong in 'addresses={a:1,b:1}' 'addresses={a:1,a:1,b:1}' 'addresses={a,b,c}' 'natsAddresses={a:1,b:1,c:1}'; do
	! helm template tidewire tidewire "${open[@]}" --set "external.$wrong" >/dev/null 2>&1 || fail "the chart accepts external.$wrong"
done

# The binary knows the flags of the mirror, and the chart refuses what must not run unattended.
mirror=(--set mirror.enabled=true,mirror.from=primary:7420)
check mirror "${mirror[@]}" "${open[@]}"
for name in mirror everything; do
	mapfile -t args < <(awk '/^            - mirror$/ { on = 1 } on && $1 != "-" { exit } on { print $2 }' "$work/$name.yaml")
	[ "${args[0]:-}" = mirror ] && tidewire "${args[@]}" --help >/dev/null || fail "tidewire refuses the arguments of the mirror: ${args[*]}"
done
for wrong in 'mirror.args={--yes}' 'mirror.args={--save=/tmp}' 'mirror.args={--once}' mirror.from= mirror.source.tokenKey=token insecure=false,tls.secret=certs; do
	! helm template tidewire tidewire "${mirror[@]}" "${open[@]}" --set "$wrong" >/dev/null 2>&1 || fail "the chart accepts a mirror with $wrong"
done

# The issuer of service accounts comes before the user's issuers, however the values spell their key.
trust=(--set tls.secret=certs,auth.serviceAccounts=true)
issuers() { # issuers NAME ARGUMENT...: print the prefix, audience and keys of each
	check "$@"
	tidewire config show --config "$work/tidewire.yaml" -o json |
		jq -r '[.[] | select(.key == "auth.issuers").value[] | .prefix, .audience[], .keys // empty] | join(" ")'
}
corp='[{"prefix": "corp", "url": "https://login.example.org", "audience": "a"}]'
for config in "{\"auth\": {\"issuers\": $corp}}" "{\"auth.issuers\": $corp}"; do
	got=$(issuers secure "${trust[@]}" --set-json "config=$config")
	[ "$got" = "k8s secure-tidewire.default.svc https://kubernetes.default.svc/openid/v1/jwks corp a" ] || fail "the issuers are $got"
done
got=$(issuers everything --values values/everything.yaml)
[ "$got" = "k8s broker https://api.example.org:6443/openid/v1/jwks" ] || fail "the issuers of everything.yaml are $got"
! grep -q -E 'auth\.issuers|serviceAccountToken|kind: Job' "$work/defaults.yaml" || fail "the defaults have an issuer, a token or a Job"

job=(--set-json 'apply.file={"streams": {"bare": {}, "large": {"max_records": 10000000}}, "quotas": {}}')
check job "${job[@]}" "${open[@]}"
check job-token "${job[@]}" "${trust[@]}" --set apply.serviceAccount=apply
check mirror-token "${mirror[@]}" "${trust[@]}" --set mirror.serviceAccount=mirror,mirror.target.secret=certs,mirror.target.audience=a
got=$(sed -n 's/^  apply.yaml: //p' "$work/job.yaml" | jq -r . | xargs)
[ "$got" = "quotas: {} streams: bare: {} large: max_records: 10000000" ] || fail "the Job gets the file $got"
grep -q -E -e '--server=(job-tidewire-[012]\.job-tidewire-nodes\.default\.svc:7421,?){3}$' "$work/job.yaml" || fail "the Job does not wait for all new pods"

refuses() { # refuses WORDS ARGUMENT...
	local said
	! said=$(helm template tidewire tidewire "${@:2}" 2>&1) && [[ $said == *"$1"* ]] || fail "with ${*:2}, the chart does not say: $1"
}
refuses "--set insecure=true"
refuses "--set insecure=true" --set service.type=LoadBalancer
refuses "to keep that, add --set insecure=true" --is-upgrade
refuses "to keep that, add --set insecure=true" --is-upgrade --set insecure=null # as with --reuse-values from an older chart
refuses "--set insecure=false" "${open[@]}" --set tls.secret=certs
refuses "insecure" --set-string insecure=false
refuses "its own value insecure" "${open[@]}" --set config.insecure=true
refuses "needs tls.secret" "${open[@]}" --set auth.serviceAccounts=true
refuses "audience" "${trust[@]}" --set auth.audience=https://kubernetes.default.svc.cluster.local
refuses "must be a list" "${trust[@]}" --set config.auth.issuers.prefix=corp
refuses "bare" "${open[@]}" --set-json 'apply.file={"streams": {"bare": null}}'
refuses "strems" "${open[@]}" --set apply.file.strems.a.partitions=1
refuses "the certificate of an administrator" "${job[@]}" "${trust[@]}"
refuses "either secret or serviceAccount" "${job[@]}" "${trust[@]}" --set apply.secret=a,apply.serviceAccount=b
refuses "needs auth.serviceAccounts" "${job[@]}" --set tls.secret=certs,apply.serviceAccount=b
refuses "have no certificates" "${job[@]}" "${open[@]}" --set apply.secret=a
refuses "needs mirror.serviceAccount" "${mirror[@]}" "${open[@]}" --set mirror.source.secret=a,mirror.source.audience=a
! grep -q 'insecure' "$work/everything.yaml" || fail "nodes with certificates get the setting insecure"

checksum() { helm template tidewire tidewire "${open[@]}" "$@" | grep tidewire/checksum; }
[ "$(checksum)" = "$(checksum --set replicas=5)" ] || fail "scaling restarts the nodes"
[ "$(checksum)" != "$(checksum --set config.console.hosts=example.org)" ] || fail "the nodes do not learn of another host name"

# job_of RELEASE prints the job as the Prometheus operator names it: after the service that it scrapes, unless a relabeling replaces that.
job_of() {
	helm template "$1" tidewire "${open[@]}" --set serviceMonitor.enabled=true |
		awk '/^  name: / { name = $2 } /^    tidewire\/scrape:/ { job = name } /replacement: / { replaced = $NF } END { print replaced ? replaced : job }'
}
pattern=$(tidewire generate alerts - | sed -n 's/.*absent(up{job=~"\([^"]*\)".*/\1/p')
for release in tidewire secure tidewire-eu a-name-so-long-that-the-chart-has-to-shorten-it; do job_of $release; done >"$work/jobs"
if [ "$(sort -u "$work/jobs" | grep -c -x -E "$pattern")" != 4 ]; then
	echo "each release needs a job of its own that matches $pattern of the alert rules:" $(cat "$work/jobs") >&2
	exit 1
fi

for ((i = 0; i < 300; i++)); do ! kube get --raw /readyz >/dev/null 2>&1 || break; sleep 0.2; done
kube create -f - >/dev/null <<END
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: servicemonitors.monitoring.coreos.com}
spec:
  group: monitoring.coreos.com
  scope: Namespaced
  names: {kind: ServiceMonitor, plural: servicemonitors, singular: servicemonitor}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]
END
kube wait --for=condition=Established crd/servicemonitors.monitoring.coreos.com >/dev/null
for ((i = 0; i < 100; i++)); do ! kube get servicemonitors >/dev/null 2>&1 || break; sleep 0.1; done
for file in "$work"/*.yaml; do
	[ "${file##*/}" = tidewire.yaml ] || kube create --dry-run=server --validate=strict -f "$file" >/dev/null
done
if ((minor >= 34)); then
	kube create -f - >/dev/null <<<'{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "machine", "labels": {"topology.kubernetes.io/zone": "eu-1a"}}}'
	zone_of_pod() { kube run pod --image=none --overrides='{"spec": {"nodeName": "machine"}}' --dry-run=server -o "go-template={{index .metadata.labels \"$label\"}}"; }
	for ((i = 0; i < 100; i++)); do [ "$(zone_of_pod)" != eu-1a ] || break; sleep 0.1; done
	((i < 100)) || fail "Kubernetes does not put the zone into the label $label of a pod"
fi
sed 's/readOnlyRootFilesystem/readOnlyRoot/' "$work/defaults.yaml" >"$work/wrong"
if kube create --dry-run=server --validate=strict -f "$work/wrong" >/dev/null 2>&1; then
	echo "the API server does not notice an unknown field, so this check proves nothing" >&2
	exit 1
fi
