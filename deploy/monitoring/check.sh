#!/usr/bin/env bash
# Checks the alert rules, when they fire, and that Grafana can read the dashboards.
set -euo pipefail
cd "$(dirname "$0")"
PATH=$(../tools/path promtool)
promtool check rules alerts.yaml >/dev/null
promtool test rules alerts_test.yaml
out=$(mktemp -d)
trap 'rm -rf "$out"' EXIT
../../build/tidewire generate dashboards "$out" >/dev/null
(cd decode && go run '-gcflags=github.com/grafana/...=-N -l -dwarf=false' . "$out"/*.json) # compiles faster without optimization
