#!/usr/bin/env bash
# Checks that the build, the chart and Compose agree on the name of the image, and that Compose neither pulls it nor turns
# authentication off unasked.
set -euo pipefail
cd "$(dirname "$0")"
has() { grep -q -F -- "$2" "$1" || { echo "$1 lacks $2" >&2; exit 1; }; }

name=localhost/tidewire
has build.sh "oci:\$layout:$name:"
has ../helm/tidewire/values.yaml "repository: $name"
has compose.yaml "image: \${IMAGE:-$name}:"
has compose.yaml 'pull_policy: ${PULL_POLICY:-never}'
has compose.yaml 'TIDEWIRE_INSECURE: ${INSECURE:?'
