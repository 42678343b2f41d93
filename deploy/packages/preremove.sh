#!/bin/sh
# Before a removal or upgrade. Only a removal stops the node and the mirror.
set -e

case "$1" in
	remove | 0) ;;
	*) exit 0 ;;
esac
if [ -d /run/systemd/system ]; then
	systemctl --quiet disable --now tidewire-mirror tidewire
fi
