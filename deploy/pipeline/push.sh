#!/usr/bin/env bash
# push.sh: publish the image of build/release as $IMAGE:VERSION. REGISTRY_USER and REGISTRY_PASSWORD log in to the registry.
set -euo pipefail
cd "$(dirname "$0")/../.."
reference=$(deploy/pipeline/reference.sh)
login=$(mktemp)
trap 'rm -f "$login"' EXIT
echo '{}' >"$login"
skopeo login --authfile "$login" --username "$REGISTRY_USER" --password-stdin "${reference%%/*}" <<<"$REGISTRY_PASSWORD"
skopeo copy --quiet --all --authfile "$login" "oci-archive:$(compgen -G 'build/release/tidewire_*_image.tar')" "docker://$reference"
echo "published $reference"
