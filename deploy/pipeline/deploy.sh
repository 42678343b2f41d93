#!/usr/bin/env bash
# deploy.sh [REFERENCE]: update a cluster on Kubernetes to an image, by default the one that push.sh has published.
#
# The script first waits until `tidewire cluster can-stop` agrees to the first restart. If that takes longer than $PATIENCE (15m), it fails and changes
# nothing. Then Kubernetes restarts one node after the other. If that takes longer than $PATIENCE, the script goes back to the version before, and fails.
#
# RELEASE (tidewire) and NAMESPACE (default) name the release of the chart. Its values stay as they are, except those in the file $VALUES,
# whose path is absolute or begins at the root of the repository.
# The first installation needs that file, with tls.secret or with `insecure: true`.
set -euo pipefail
cd "$(dirname "$0")/../.."
reference=${1:-$(deploy/pipeline/reference.sh)}
release=${RELEASE:-tidewire} patience=${PATIENCE:-15m}
export HELM_NAMESPACE=${NAMESPACE:-default}
selector=app.kubernetes.io/name=tidewire,app.kubernetes.io/instance=$release

kube() { kubectl --namespace "$HELM_NAMESPACE" "$@"; }
revision() { helm get metadata "$release" 2>/dev/null | sed -n 's/^REVISION: //p' || true; }
# pods prints a line for each pod, in the order of their numbers: its name, and True if it is ready.
pods() {
	kube get pods --selector "$selector" --output 'jsonpath={range .items[*]}{.metadata.name} {.status.conditions[?(@.type=="Ready")].status}{"\n"}{end}' | sort -V
}

# can_stop POD waits until the pod can stop. It runs the command that the pod itself runs before it stops, which has the right address and certificates.
can_stop() {
	local ask
	read -ra ask <<<"$(kube get pod "$1" --output 'jsonpath={.spec.containers[0].lifecycle.preStop.exec.command[*]}')"
	if ((${#ask[@]} == 0)) || [[ $(kube exec "$1" -- tidewire cluster --help) != *can-stop* ]]; then
		echo "$1 cannot ask whether it can stop: its chart or image is older, or it has no client certificate" >&2
		return 0
	fi
	kube exec "$1" -- "${ask[@]}" "--wait=$patience"
}

# await_first_restart waits until Kubernetes may restart the last pod, with which it begins. If that pod is not ready, the update may be its repair.
await_first_restart() {
	local pod ready
	read -r pod ready <<<"$(pods | tail -n 1)"
	[ "$ready" = True ] || return 0
	# The chart refuses the upgrade until Kubernetes too has noticed that a pod is back.
	can_stop "$pod" && kube wait --for=condition=Ready pod --selector "$selector" --timeout "$patience" >/dev/null
}

# roll_back returns to a revision. It deletes the pods that are not ready, so that they get the old version first: the others wait for them.
roll_back() {
	local broken
	broken=$(pods | awk '$2 != "True" { print $1 }')
	helm rollback "$release" "$1" >/dev/null
	xargs --no-run-if-empty kubectl --namespace "$HELM_NAMESPACE" delete pod --ignore-not-found --wait=false <<<"$broken" >&2
	kube rollout status statefulset --selector "$selector" --timeout "$patience" >/dev/null
}

if ! await_first_restart; then
	echo "$release cannot do without a node now, so nothing was changed" >&2
	exit 1
fi
before=$(revision)
if helm upgrade --install "$release" deploy/helm/tidewire --reset-then-reuse-values ${VALUES:+--values "$VALUES"} \
	--set-string "image.repository=${reference%:*},image.tag=${reference##*:}" --wait --timeout "$patience" >/dev/null; then
	echo "$release runs $reference"
	exit
fi
echo "$release was not updated to $reference:" >&2
kube get pods --selector "$selector" >&2 || true
if [ -n "$before" ] && [ "$(revision)" != "$before" ]; then # an upgrade that the chart refuses makes no revision
	roll_back "$before"
	echo "$release runs the version before again" >&2
fi
exit 1
