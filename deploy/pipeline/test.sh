#!/usr/bin/env bash
# Runs the stages Package, Image and Deploy of the Jenkinsfile, with a registry on this machine and a real Kubernetes cluster (deploy/tools/kubernetes).
# Then a version that does not start is rolled back. The stage Test, which is `.ci/run`, does not run. Takes about 5 minutes, and needs root.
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
groovy deploy/pipeline/jenkinsfile.groovy Jenkinsfile Deploy || fail "the cluster was not installed"
kubectl exec tidewire-0 -- tidewire stream create orders
kubectl exec tidewire-0 -- tidewire pub orders.new 'one espresso'
images() { kubectl get pods --selector app.kubernetes.io/instance=tidewire --output 'jsonpath={.items[*].spec.containers[*].image}'; }
before=$(images)

if PATIENCE=60s deploy/pipeline/deploy.sh "$IMAGE:missing"; then fail "a version that does not start was accepted"; fi
[ "$(images)" = "$before" ] || fail "not rolled back: $(images)"
kubectl exec tidewire-0 -- tidewire cluster status --wait 1m || fail "the cluster is not well after the rollback"
[ "$(kubectl exec tidewire-0 -- tidewire sub 'orders.>' --from first --count 1)" = "one espresso" ] || fail "the record is lost"
echo "all passed"
