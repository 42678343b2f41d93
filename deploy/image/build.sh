#!/usr/bin/env bash
# build.sh CONTEXT ARCHITECTURES VERSION DIR: build the image for each architecture into one OCI layout. `make release` calls it.
set -euo pipefail
context=$1 architectures=$2 version=$3 layout=$4
here=$(cd "$(dirname "$0")" && pwd)
mkdir -p "$context/data"

list=tidewire-release-$$
trap 'buildah manifest rm "$list" >/dev/null 2>&1 || true; ((${#built[@]})) && buildah rmi "${built[@]}" >/dev/null 2>&1 || true' EXIT
built=()
buildah manifest create "$list"
for arch in ${architectures//,/ }; do
	id=$(buildah build --quiet --platform "linux/$arch" --build-arg "TARGETARCH=$arch" --timestamp "$SOURCE_DATE_EPOCH" \
		--label "org.opencontainers.image.title=Tidewire" --label "org.opencontainers.image.version=$version" \
		--label "org.opencontainers.image.licenses=Apache-2.0" \
		--file "$here/Dockerfile" "$context")
	built+=("$id")
	buildah manifest add --os linux --arch "$arch" "$list" "$id"
done
# A tag cannot have the + of a version between two releases.
buildah manifest push --all "$list" "oci:$layout:localhost/tidewire:${version//+/-}"
