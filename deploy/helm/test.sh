#!/usr/bin/env bash
# Tests the chart on a real Kubernetes cluster of three machines (deploy/tools/kubernetes). Runs every command of docs/guides/kubernetes.md while a program
# publishes, and compares all records at the end. Then machines are drained, updates fail, and disks are lost. Takes about 10 minutes.
# That is the part "cluster". The part "identity" is in identity.sh, and takes about 4 minutes. Each has a new cluster.
#
# test.sh [PART]: run one part, or both.
set -euo pipefail
cd "$(dirname "$0")"
root=$(cd ../.. && pwd)

# saved PAGE NAME: print the block of a guide that follows the file's name.
saved() {
	awk -v name="\`$2\`:" 'code && /^```/ { exit } code; next_block && /^```/ { code = 1 } $NF == name { next_block = 1 }' "$root/docs/guides/$1"
}

if [ -z "${TW_KUBE_DIR:-}" ]; then
	[[ $* =~ ^(cluster|identity)?$ ]] || { echo "usage: test.sh [cluster | identity]" >&2; exit 2; }
	PATH=$(../tools/path helm kubectl go minio jq)
	work=$(mktemp -d /tmp/tw-helm.XXXX)
	trap 'rm -rf "$work"' EXIT
	(cd "$root" && CGO_ENABLED=0 go build -trimpath -o "$work/tidewire" ./cmd/tidewire)
	version=$(sed -n 's/^appVersion: //p' tidewire/Chart.yaml)
	../tools/image "localhost/tidewire:$version" "$work/tidewire" /usr/local/bin/tidewire >"$work/image.tar"
	saved kubernetes-identity.md main.go >"$work/main.go"
	(cd "$root" && CGO_ENABLED=0 go build -trimpath -o "$work/checkout" "$work/main.go")
	../tools/image localhost/checkout:1 "$work/checkout" /checkout >"$work/checkout.tar"
	for part in ${1:-cluster identity}; do
		PATH=$work:$PATH ../tools/kubernetes --image "$work/image.tar" --image "$work/checkout.tar" "$PWD/test.sh" "$part"
	done
	exit
fi

work=$TW_KUBE_DIR/test
mkdir "$work"
cd "$work"
ln -s "$root/deploy" deploy
chart=deploy/helm/tidewire page=kubernetes.md
trap 'kill $(jobs -p) 2>/dev/null || true' EXIT

say() { echo "== $(date +%T) $*"; }
fail() {
	echo "FAILED: $*" >&2
	[ ! -e forward.log ] || tail -n 5 forward.log >&2
	kubectl get pods -o wide >&2
	kubectl get events --sort-by=.lastTimestamp | tail -n 15 >&2
	for pod in $(kubectl get pods -o name); do echo "-- $pod" >&2; kubectl logs --tail 8 "$pod" >&2 || true; done
	exit 1
}
trap 'fail "line $LINENO"' ERR
within() { # within SECONDS COMMAND...: wait until it succeeds
	local end=$((SECONDS + $1))
	shift
	until "$@" >/dev/null 2>&1; do
		((SECONDS < end)) || fail "not in time: $*"
		sleep 0.3
	done
}
throughout() { # throughout SECONDS COMMAND...: it must succeed again and again for so long
	local end=$((SECONDS + $1))
	shift
	while ((SECONDS < end)); do "$@" >said 2>&1 || fail "not all the time: $*: $(cat said)"; done
}
refused() { # refused WORDS COMMAND...: it must fail and say WORDS
	local words=$1 said
	shift
	if said=$("$@" 2>&1); then fail "it worked, but must not: $*"; fi
	grep -qF -- "$words" <<<"$said" || fail "$* should say \"$words\": $said"
}
# guide FROM TO: run the commands of the guide $page between two headings.
guide() {
	awk -v from="$1" -v to="$2" '/^#+ / { title = $0; sub(/^#+ /, "", title); on = title == from || on && title != to }
		/^```/ { code = on && /^```sh/; next }
		code' "$root/docs/guides/$page" >commands
	[ -s commands ] || fail "the guide has no commands from $1 to $2"
	while IFS= read -r line <&3; do
		echo "\$ $line"
		if [[ $line == *'&' ]]; then
			eval "$line" >forward.log 2>&1
		else
			eval "$line" </dev/null || fail "$line"
		fi
	done 3<commands
}
cluster_of() { kubectl exec "$1" -- tidewire cluster status -o json | jq -r .id; }
incarnation() { kubectl exec "$1" -- tidewire cluster status -o json | jq -r '.nodes[] | select(.address | startswith("'"$2"'.")) | .incarnation'; }
field() { kubectl get pod "$1" -o "jsonpath={$2}"; }
deleted() { [ -n "$(field "$1" .metadata.deletionTimestamp)" ]; }
# take_down POD: stop the pod until bring_up. Its volume is on one machine, which takes no new pods meanwhile.
take_down() {
	kubectl cordon "$(field "$1" .spec.nodeName)" >/dev/null
	kubectl delete pod "$1" --timeout 1m >/dev/null
}
bring_up() { kubectl uncordon machine-1 machine-2 machine-3 >/dev/null; }
# commits NAME FLAG...: the pods 1 and 2 of NAME both work. While pod 0 is down, the stream orders needs both.
commits() { tidewire pub orders.new 'one more' --server "$1-1.$1-nodes.default.svc" --timeout 5s "${@:2}"; }
endpoints() { # endpoints NUMBER: the service for clients leads to so many pods
	kubectl get endpointslices -l kubernetes.io/service-name=tidewire -o json | jq -e "[.items[].endpoints[]? | select(.conditions.ready)] | length == $1"
}

if [ "$1" = identity ]; then
	. deploy/helm/identity.sh
	say "all passed"
	exit
fi

say "a bucket at s3.default.svc"
export AWS_ACCESS_KEY_ID=tester AWS_SECRET_ACCESS_KEY=tester-secret BUCKET='s3://backups/tidewire?endpoint=http://s3.default.svc:9000'
mkdir -p s3/backups
MINIO_ROOT_USER=$AWS_ACCESS_KEY_ID MINIO_ROOT_PASSWORD=$AWS_SECRET_ACCESS_KEY minio server s3 --address 10.240.0.1:9000 >s3.log 2>&1 &
kubectl apply -f - >/dev/null <<END
apiVersion: v1
kind: Service
metadata: {name: s3}
spec: {clusterIP: None, ports: [{port: 9000}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: s3, labels: {kubernetes.io/service-name: s3}}
addressType: IPv4
ports: [{port: 9000}]
endpoints: [{addresses: [10.240.0.1]}]
END

say "wrong values are refused"
refused "replicas" helm install x $chart --set replicas=three
refused "nodes" helm install x $chart --set nodes=3
refused "--set insecure=true" helm install x $chart
refused "the chart sets it" helm install x $chart --set insecure=true,config.cluster.nodes=a
refused "backup.to" helm install x $chart --set insecure=true,backup.enabled=true
helm install x $chart --set insecure=true --dry-run=server >/dev/null

say "the guide, from the first message to lost volumes, while a program publishes"
guide "Run on Kubernetes" "Settings"
refused "to keep that, add --set insecure=true" helm upgrade tidewire $chart --reset-values
began=$(cluster_of tidewire-0)
kubectl exec tidewire-0 -- tidewire stream create load
load() { # about a thousand records a second
	local i=0 last
	while [ ! -e stop ]; do
		last=$((i + 50))
		while ((i < last)); do echo $((++i)); done
		sleep 0.05
	done
	echo "$i" >published
}
load | tidewire pub load --server tidewire.default.svc >load.log 2>&1 &
publisher=$!
while sleep 0.2; do kubectl get statefulset tidewire -o jsonpath='{.status.readyReplicas}{"\n"}' 2>/dev/null; done >ready &
watcher=$!
guide "Settings" "If the upgrade is the repair"
guide "More or fewer nodes" "Certificates"
[ "$(incarnation tidewire-0 tidewire-1)" = 2 ] || fail "tidewire-1 has not taken its old place after its volume was lost"

say "fewer nodes without cluster remove, and back"
helm upgrade tidewire $chart --reset-then-reuse-values --set replicas=5 --wait >/dev/null
helm upgrade tidewire $chart --reset-then-reuse-values --set replicas=3 --wait >/dev/null
within 30 bash -c '! kubectl get pod tidewire-3 || ! kubectl get pod tidewire-4'
refused "3 of 5 nodes up" kubectl exec tidewire-0 -- tidewire cluster status --wait 1s
helm upgrade tidewire $chart --reset-then-reuse-values --set replicas=5 --wait >/dev/null
within 60 kubectl exec tidewire-0 -- tidewire cluster status --wait 1s
for i in 4 3; do kubectl exec tidewire-0 -- tidewire cluster remove tidewire-$i --yes; done
helm upgrade tidewire $chart --reset-then-reuse-values --set replicas=3 --wait >/dev/null

say "a misspelt setting stops one node, and the way back"
refused "" helm upgrade tidewire $chart --reset-then-reuse-values --set config.limits.max-request=5 --wait --timeout 30s
kubectl logs tidewire-2 | grep -F "did you mean limits.max-requests?"
helm rollback tidewire --wait --timeout 3m >/dev/null
kubectl rollout status statefulset/tidewire --timeout 2m

say "machines are drained one at a time"
kubectl drain machine-1 --ignore-daemonsets --delete-emptydir-data --timeout 60s >/dev/null
refused "" kubectl drain machine-2 --ignore-daemonsets --delete-emptydir-data --timeout 8s
kubectl uncordon machine-1 machine-2 >/dev/null
kubectl rollout status statefulset/tidewire --timeout 2m
kill $watcher
sort -n ready | head -n 1 | grep -q 2 || fail "fewer than 2 nodes were ready: $(sort ready | uniq -c)"

say "one pod is down, and a stream has two replicas: the service keeps the other pods"
kubectl exec tidewire-0 -- tidewire stream create pairs --replicas 2 --partitions 3
take_down tidewire-0
within 30 endpoints 2
throughout 20 endpoints 2 # the readiness probe gives up after 10 s

say "an upgrade stops no second pod"
refused "would stop tidewire-1 while tidewire-0 is not ready" helm upgrade tidewire $chart --reset-then-reuse-values --set config.limits.max-requests=700
helm upgrade tidewire $chart --reset-then-reuse-values --set backup.keep=7 >/dev/null # this one restarts nothing
throughout 5 commits tidewire
if deleted tidewire-1 || deleted tidewire-2; then fail "a second pod is being deleted"; fi

say "without the check of the chart, the pod waits until the other one is back"
kubectl rollout restart statefulset/tidewire
within 30 deleted tidewire-2
throughout 30 commits tidewire
bring_up
kubectl rollout status statefulset/tidewire --timeout 4m # less than stopWaitSeconds, as are all limits here
kubectl exec tidewire-0 -- tidewire stream rm pairs --yes # it would not survive the disk that is lost below

say "an upgrade repairs the pod that is down"
take_down tidewire-0
echo 'tolerations: [{key: node.kubernetes.io/unschedulable, operator: Exists}]' >repair.yaml
guide "If the upgrade is the repair" "More or fewer nodes"
bring_up
helm upgrade tidewire $chart --reset-then-reuse-values --set-json 'tolerations=[]' --wait --timeout 4m >/dev/null

touch stop
wait $publisher || fail "the publisher: $(cat load.log)"
say "$(cat load.log)"
tidewire sub load --server tidewire.default.svc --from first --count "$(cat published)" >got
seq "$(cat published)" | cmp - got || fail "records are lost or come twice"

say "all pods stop, although one is down and the cluster needs the others"
take_down tidewire-0
kubectl scale statefulset tidewire --replicas=0
kubectl wait --for=delete pod/tidewire-0 pod/tidewire-1 pod/tidewire-2 --timeout=2m
bring_up

say "the first pod loses its disk, and is alone for longer than Kubernetes bears with a pod that hangs"
kubectl delete pvc data-tidewire-0
kubectl scale statefulset tidewire --replicas=1
within 60 bash -c 'kubectl logs tidewire-0 | grep "waiting for a cluster"'
sleep 75 # the liveness probe gives up after 60 s
[ "$(kubectl get pod tidewire-0 -o jsonpath='{.status.containerStatuses[0].restartCount} {.status.containerStatuses[0].ready}')" = "0 false" ] || fail "tidewire-0 must wait"
kubectl scale statefulset tidewire --replicas=3
within 120 kubectl exec tidewire-0 -- tidewire cluster status --wait 1s
[ "$(cluster_of tidewire-0)" = "$began" ] || fail "there is a second cluster"
[ "$(incarnation tidewire-1 tidewire-0)" -ge 2 ] || fail "tidewire-0 still seems to have its old disk"
within 60 tidewire stream ls --server tidewire.default.svc # the service has a pod only after its next readiness probe
tidewire sub load --server tidewire.default.svc --from first --count "$(cat published)" | cmp - got || fail "records are lost with the disk"

say "a second release in the same namespace, and certificates"
export MACHINE=10.240.0.1
guide "Certificates" "Uninstall"
second=$(tidewire cluster status --server secure-tidewire.default.svc --certs certs -o json | jq -r .id)
[ "$second" != "$began" ] || fail "two releases are one cluster"
curl -fsS --noproxy '*' --cacert certs/ca.crt -H "Authorization: Bearer $(cat prometheus.token)" https://secure-tidewire.default.svc:7421/metrics >metrics
grep -q 'stream="orders"' metrics || fail "the token of the guide does not get all metrics"

say "with certificates a pod waits too, but not for an uninstall"
take_down secure-tidewire-0
within 30 commits secure-tidewire --certs certs
kubectl delete pod secure-tidewire-2 --wait=false
throughout 30 commits secure-tidewire --certs certs
helm uninstall secure >/dev/null
kubectl wait --for=delete pod -l app.kubernetes.io/instance=secure --timeout=2m
bring_up

say "a release with one node does not wait"
helm install single $chart --values deploy/helm/values/one-machine.yaml --set insecure=true --wait >/dev/null
kubectl exec single-tidewire-0 -- tidewire stream create orders
helm upgrade single $chart --reset-then-reuse-values --set config.limits.max-requests=600 --wait --timeout 2m >/dev/null
helm uninstall single >/dev/null

say "uninstalled and installed again, the cluster continues"
helm uninstall tidewire --wait >/dev/null
within 60 bash -c '! kubectl get pod tidewire-0'
helm install tidewire $chart --set tls.secret=tidewire-certs --wait >/dev/null
kill %?port-forward 2>/dev/null || true # it may have ended with its pod
kubectl port-forward tidewire-0 7420 7421 >forward.log 2>&1 &
within 20 tidewire cluster status --certs certs
[ "$(tidewire cluster status --certs certs -o json | jq -r .id)" = "$began" ] || fail "it is another cluster now"
guide "Uninstall" ""
[ -z "$(kubectl get pvc -l app.kubernetes.io/instance=tidewire -o name)" ] || fail "volumes are left"

say "a standby with the values of the guide, and a CA for each cluster"
for site in primary standby; do
	tidewire cert init --certs $site >/dev/null
	tidewire cert node tidewire --certs $site --host $site-tidewire.default.svc --host "*.$site-tidewire-nodes.default.svc" >/dev/null
	kubectl create secret generic $site-certs --from-file=$site/nodes/tidewire
	kubectl create secret generic $site-client --from-file=$site/{ca.crt,client.crt,client.key}
done
at() { tidewire "${@:2}" --server "$1-tidewire.default.svc" --certs "$1"; } # at SITE COMMAND...
copied() { # copied TEXT: publish it at the primary, and wait for it at the standby
	at primary pub orders.new "$1" >/dev/null
	within 60 bash -c "timeout 2 tidewire sub orders.new --from first --server standby-tidewire.default.svc --certs standby | grep '$1'"
}
mirror_ended() { # mirror_ended CODE: the container has been restarted after this exit code
	kubectl get pods -l app.kubernetes.io/name=tidewire-mirror -o json | jq -e ".items[0].status.containerStatuses[0].lastState.terminated.exitCode == $1"
}
sed -n '/^## A standby cluster/,/^```$/p' "$root/docs/guides/kubernetes.md" | sed '1,/^```yaml/d; $d; s/primary.example.org/primary-tidewire.default.svc/g' >standby.yaml
helm install primary $chart --values deploy/helm/values/one-machine.yaml --set tls.secret=primary-certs --wait >/dev/null
within 30 at primary stream create orders --subject 'orders.>'
helm install standby $chart --values deploy/helm/values/one-machine.yaml --values standby.yaml --set tls.secret=standby-certs --wait >/dev/null
copied "with certificates"

say "the mirror with a token, patterns and metrics"
at primary token create mirror >token
at primary acl allow mirror admin '>'
kubectl create secret generic primary-token --from-file=primary/ca.crt --from-file=token
helm upgrade standby $chart --reset-then-reuse-values --wait \
	--set 'mirror.source.secret=primary-token,mirror.source.tokenKey=token,mirror.streams={orders*},mirror.metrics=true' >/dev/null
within 60 bash -c '[ "$(kubectl get pods -l app.kubernetes.io/name=tidewire-mirror -o name | wc -l)" = 1 ]'
copied "with a token"
curl -fsS --noproxy '*' "http://$(kubectl get pods -l app.kubernetes.io/name=tidewire-mirror -o 'jsonpath={.items[0].status.podIP}'):9420/metrics" | grep '^tidewire_mirror'

say "after a promotion the mirror exits with 0, until it is disabled"
tidewire mirror promote --all --to standby-tidewire.default.svc --certs standby --source-lost --yes
within 60 mirror_ended 0
at standby pub orders.new 'after the promotion'
helm upgrade standby $chart --reset-then-reuse-values --set mirror.enabled=false --wait >/dev/null
refused "not found" kubectl get deployment standby-tidewire-mirror
say "all passed"
