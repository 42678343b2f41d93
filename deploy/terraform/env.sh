# Sourced by check.sh and test.sh: finds Terraform and the AWS provider, and keeps both away from AWS.
PATH=$(../tools/path terraform)
export PATH CHECKPOINT_DISABLE=1 AWS_EC2_METADATA_DISABLED=true AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=test
unset AWS_PROFILE AWS_SESSION_TOKEN
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
export TF_DATA_DIR=$scratch/data

# The provider comes from a local mirror, if the machine has one, or else from Terraform's registry.
export TF_CLI_CONFIG_FILE=$scratch/terraformrc
for mirror in /usr/share /usr/local/share /opt; do
	mirror=$(compgen -G "$mirror/*/registry.terraform.io" | head -n 1) || continue
	printf 'provider_installation {\n  filesystem_mirror {\n    path = "%s"\n  }\n}\n' "${mirror%/*}" >"$TF_CLI_CONFIG_FILE"
	break
done
[ -e "$TF_CLI_CONFIG_FILE" ] || touch "$TF_CLI_CONFIG_FILE"
