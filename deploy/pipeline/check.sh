#!/usr/bin/env bash
# Checks the GitHub workflows, in a second.
set -euo pipefail
cd "$(dirname "$0")"
PATH=$(../tools/path actionlint)
cd ../..
actionlint -shellcheck= .github/workflows/*.yaml
