#!/usr/bin/env bash
# Runs three nodes with Prometheus and Alertmanager on loopback: every query of the rules and dashboards works, and killed nodes become alerts.
# Needs Prometheus, Alertmanager and Python 3. PORT is the first of ten ports, by default 26000.
set -euo pipefail
cd "$(dirname "$0")"
command -v alertmanager prometheus-alertmanager >/dev/null || ../tools/path alertmanager >/dev/null # Debian has the second name
PATH=$(../tools/path prometheus python3)
[ -x ../../build/tidewire ] || make -C ../.. build
exec python3 test.py
