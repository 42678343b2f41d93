#!/usr/bin/env bash
# Runs the stages Package, Image and Deploy of the Jenkinsfile, with a registry on this machine and a real Kubernetes cluster (deploy/tools/kubernetes).
# Then versions that do not start are rolled back, and an update waits while a pod is down. The stage Test, which is `.ci/run` and `make test-system`, does not run.
# Takes about 8 minutes, and needs root.
set -euo pipefail
cd "$(dirname "$0")"

if [ -z "${TW_KUBE_DIR:-}" ]; then
	PATH=$(../tools/path groovy skopeo buildah docker-registry helm kubectl go)
	JAVA_HOME=$(dirname "$(dirname "$(readlink -f "$(command -v java)")")")
	work=$(mktemp -d)
	trap 'kill "$registry" 2>/dev/null || true; rm -rf "$work"' EXIT
	cat >"$work/registry.yaml" <<-EOF
		version: 0.1
		http: {addr: "127.0.0.1:25500"}
		storage: {filesystem: {rootdirectory: $work/registry}}
	EOF
	mkdir -p "$work/home/.config/containers" # this registry has no TLS
	printf '[[registry]]\nlocation = "127.0.0.1:25500"\ninsecure = true\n' >"$work/home/.config/containers/registries.conf"
	docker-registry serve "$work/registry.yaml" >"$work/registry.log" 2>&1 &
	registry=$!
	until (: <>/dev/tcp/127.0.0.1/25500) 2>/dev/null; do kill -0 $registry || { cat "$work/registry.log"; exit 1; }; done

	export JAVA_HOME PLATFORMS=linux/amd64 IMAGE=127.0.0.1:25500/tidewire REGISTRY_USER=pipeline REGISTRY_PASSWORD=$RANDOM$RANDOM$RANDOM
	cd ../..
	groovy deploy/pipeline/jenkinsfile.groovy Jenkinsfile Package
	HOME=$work/home groovy deploy/pipeline/jenkinsfile.groovy Jenkinsfile Image 2>&1 | tee "$work/log"
	! grep -q "$REGISTRY_PASSWORD" "$work/log" || { echo "FAIL: the log has the password" >&2; exit 1; }

	reference=$(deploy/pipeline/reference.sh)
	HOME=$work/home skopeo copy --quiet "docker://$reference" "docker-archive:$work/image.tar:$reference"
	deploy/tools/kubernetes --image "$work/image.tar" "$PWD/deploy/pipeline/test.sh"
	exit
fi

fail() {
	echo "FAIL: $*" >&2
	kubectl get pods -o wide >&2
	exit 1
}
cd ../..
if said=$(deploy/pipeline/deploy.sh 2>&1); then fail "a cluster without authentication was installed unasked"; fi
[[ $said == *insecure=true* ]] || fail "the refusal does not name the value: $said"
echo 'insecure: true' >"$TW_KUBE_DIR/values.yaml"
VALUES=$TW_KUBE_DIR/values.yaml groovy deploy/pipeline/jenkinsfile.groovy Jenkinsfile Deploy || fail "the cluster was not installed"
kubectl exec tidewire-0 -- tidewire stream create orders
kubectl exec tidewire-0 -- tidewire pub orders.new 'one espresso'
images() { kubectl get pods --selector app.kubernetes.io/instance=tidewire --output 'jsonpath={.items[*].spec.containers[*].image}'; }
before=$(images)

if PATIENCE=60s deploy/pipeline/deploy.sh "$IMAGE:missing"; then fail "a version that does not start was accepted"; fi
[ "$(images)" = "$before" ] || fail "not rolled back: $(images)"
kubectl exec tidewire-0 -- tidewire cluster status --wait 1m || fail "the cluster is not well after the rollback"

echo "a version starts only on the machine of the last pod: the rollback repairs the second pod first"
machine() { kubectl get pod "$1" --output 'jsonpath={.spec.nodeName}'; }
reference=$(deploy/pipeline/reference.sh)
tag() { ctr --address "/run/containerd/${1#machine-}.sock" --namespace k8s.io images tag "$reference" "$IMAGE:$2" >/dev/null; } # tag MACHINE TAG
tag "$(machine tidewire-2)" partly
if PATIENCE=90s deploy/pipeline/deploy.sh "$IMAGE:partly"; then fail "a version that starts only once was accepted"; fi
[ "$(images)" = "$before" ] || fail "not rolled back: $(images)"

echo "while a pod is down, an update changes nothing"
for i in 1 2 3; do tag machine-$i next; done
kubectl cordon "$(machine tidewire-0)"
kubectl delete pod tidewire-0
history=$(helm history tidewire)
if said=$(PATIENCE=10s deploy/pipeline/deploy.sh "$IMAGE:next" 2>&1); then fail "the update did not wait"; fi
[[ $said == *"cannot stop"* ]] || fail "the update did not ask can-stop: $said"
[ "$(helm history tidewire)" = "$history" ] || fail "the release has changed: $(helm history tidewire)"

echo "an update that waits goes on when the pod is back"
PATIENCE=4m deploy/pipeline/deploy.sh "$IMAGE:next" &
update=$!
kubectl uncordon machine-1 machine-2 machine-3
wait $update || fail "the update has failed"
[ "$(images)" = "$IMAGE:next $IMAGE:next $IMAGE:next" ] || fail "not updated: $(images)"
[ "$(kubectl exec tidewire-0 -- tidewire sub 'orders.>' --from first --count 1)" = "one espresso" ] || fail "the record is lost"
echo "all passed"
