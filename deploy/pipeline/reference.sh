#!/usr/bin/env bash
# reference.sh: print the name under which push.sh publishes the image of build/release: $IMAGE:VERSION.
# The name is in lower case, as registries require.
set -euo pipefail
cd "$(dirname "$0")/../.."
file=$(compgen -G 'build/release/tidewire_*_image.tar') || { echo "there is no image in build/release: run \`make release\`, which needs buildah for it" >&2; exit 1; }
version=${file#build/release/tidewire_} version=${version%_image.tar}
: "${IMAGE:?must name the image in a registry of yours, such as registry.example.org/tidewire}"
echo "${IMAGE,,}:${version//+/-}"
