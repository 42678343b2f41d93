#!/usr/bin/env bash
# deploy.sh [REFERENCE]: update a cluster on Kubernetes to an image, by default the one that push.sh has published. Helm restarts one node after the
# other, and waits until each is healthy and has all its records. If that takes longer than $PATIENCE (15m), the script goes back to the version before, and fails.
#
# RELEASE (tidewire) and NAMESPACE (default) name the release of the chart. Its values stay as they are.
set -euo pipefail
cd "$(dirname "$0")/../.."
reference=${1:-$(deploy/pipeline/reference.sh)}
release=${RELEASE:-tidewire} patience=${PATIENCE:-15m}
export HELM_NAMESPACE=${NAMESPACE:-default}

before=$(helm list --deployed --short --filter "^$release\$")
if helm upgrade --install "$release" deploy/helm/tidewire --reset-then-reuse-values \
	--set-string "image.repository=${reference%:*},image.tag=${reference##*:}" --wait --timeout "$patience" >/dev/null; then
	echo "$release runs $reference"
	exit
fi
echo "$release is not healthy with $reference:" >&2
kubectl --namespace "$HELM_NAMESPACE" get pods --selector "app.kubernetes.io/instance=$release" >&2 || true
if [ -n "$before" ]; then
	helm rollback "$release" --wait --timeout "$patience" >/dev/null
	echo "$release runs the version before again" >&2
fi
exit 1
