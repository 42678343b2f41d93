#!/usr/bin/env bash
# Applies the Terraform module to a local mock of AWS, and boots its instances for real: containers of systemd with cloud-init, the user data
# that Terraform has rendered, and loop devices as disks. They form a cluster, which then loses an instance, and later a disk.
#
# Everything runs in a network namespace that has only loopback, so nothing can reach AWS. The addresses of the nodes are from 127.74.0.0/16.
#
# Needs root, Terraform, moto (moto_server), the AWS CLI, jq, OpenSSL, systemd-nspawn, mmdebstrap and a Debian mirror. Takes about ten minutes.
set -euo pipefail
cd "$(dirname "$0")"
PATH=$(../tools/path moto_server aws jq systemd-nspawn mmdebstrap)
. ./env.sh

export SCRATCH=$scratch
root=../../build/debian-aws
if [ ! -e $root/complete ]; then
	echo "== a Debian with cloud-init"
	rm -rf $root
	mmdebstrap -q --variant=minbase --include=systemd,systemd-sysv,dbus,cloud-init,awscli,e2fsprogs trixie $root
	touch $root/complete
fi
PACKAGE=${PACKAGE:-$(compgen -G '../../build/release/tidewire_*_amd64.deb' | tail -n 1 || true)}
if [ -z "$PACKAGE" ]; then
	make -C ../.. release PLATFORMS=linux/amd64
	PACKAGE=$(compgen -G '../../build/release/tidewire_*_amd64.deb' | tail -n 1)
fi
ROOT=$(realpath $root) PACKAGE=$(realpath "$PACKAGE")
GUIDE=$(realpath ../../docs/guides/aws.md)
export ROOT PACKAGE GUIDE

echo "== tests with a mock of the provider"
terraform -chdir=aws init -backend=false -input=false >/dev/null
terraform -chdir=aws test -no-color
TF_DATA_DIR=$scratch/example terraform -chdir=aws/example init -backend=false -input=false >/dev/null
TF_DATA_DIR=$scratch/example terraform -chdir=aws/example validate -no-color
mkdir -p "$scratch/guide/build/release"
ln -s "$PWD/.." "$scratch/guide/deploy"
cp aws/tests/testdata/*_arm64.deb "$scratch/guide/build/release"
awk '/^```hcl/ { inside = 1; next } /^```/ { inside = 0 } inside' "$GUIDE" >"$scratch/guide/main.tf"
TF_DATA_DIR=$scratch/guide/data terraform -chdir="$scratch/guide" init -backend=false -input=false >/dev/null
TF_DATA_DIR=$scratch/guide/data terraform -chdir="$scratch/guide" validate -no-color

cp -r aws "$scratch/module"
cp -r test "$scratch/live"
terraform -chdir="$scratch/live" init -input=false >/dev/null
unshare --net ./live.sh
