#!/bin/sh
# After an installation or upgrade. Debian calls it with "configure", Red Hat with the number of installed versions.
set -e

case "$1" in
	configure | [1-9]*) ;;
	*) exit 0 ;;
esac

getent passwd tidewire >/dev/null ||
	useradd --system --user-group --home-dir /nonexistent --no-create-home --shell /usr/sbin/nologin --comment Tidewire tidewire
# The file may contain the cluster's secret.
if [ -e /etc/tidewire/tidewire.yaml ]; then chgrp tidewire /etc/tidewire/tidewire.yaml; fi

# The new version reads the settings with the variables of the running node.
check() {
	xargs -0 -a "/proc/$(systemctl show --property MainPID --value tidewire)/environ" \
		sh -c 'exec env -i "$@" /usr/bin/tidewire config check /etc/tidewire/tidewire.yaml' sh
}

[ -d /run/systemd/system ] || exit 0 # in a container or an image, say
systemctl daemon-reload
if ! systemctl --quiet is-active tidewire; then
	systemctl --quiet is-enabled tidewire 2>/dev/null || echo "To start Tidewire now and at each boot: systemctl enable --now tidewire"
elif ! wrong=$(check 2>&1); then
	echo "$wrong" >&2
	echo "The node still runs the old version, because the new one refuses the settings. Correct them, and run: systemctl restart tidewire" >&2
else
	# The node hands leadership over before it stops. The restart ends when the node serves clients again.
	timeout 120 systemctl restart tidewire ||
		echo "The node does not serve clients yet. See: systemctl status tidewire" >&2
fi
systemctl try-restart tidewire-mirror || echo "The mirror has not started again. See: systemctl status tidewire-mirror" >&2
