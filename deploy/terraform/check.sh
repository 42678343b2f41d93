#!/usr/bin/env bash
# Checks the Terraform module in seconds, without AWS: format, a plan with a mock of the provider, wrong values, and the tables of the README.
# With -update, it writes these tables.
set -euo pipefail
cd "$(dirname "$0")"
. ./env.sh

readme() { # prints the README with the tables of the module
	local line old='' file=aws/variables.tf
	while IFS= read -r line; do
		if [ -n "$old" ] && [[ -z $line || $line == '|'* ]]; then continue; fi # the old table
		[ -z "$old" ] || echo
		old=''
		echo "$line"
		if [[ $line == '<!-- Generated'* ]]; then
			echo
			awk -f variables.awk $file
			old=1 file=aws/outputs.tf
		fi
	done <aws/README.md
}
new=$(readme)
if [ "${1:-}" = -update ]; then
	echo "$new" >aws/README.md
elif ! diff aws/README.md - <<<"$new"; then
	echo "check.sh: the tables of aws/README.md are old: run deploy/terraform/check.sh -update" >&2
	exit 1
fi

bash -n aws/setup.sh
terraform fmt -check -diff -recursive
terraform -chdir=aws init -backend=false -input=false >/dev/null
terraform -chdir=aws test -no-color -filter=tests/quick.tftest.hcl
