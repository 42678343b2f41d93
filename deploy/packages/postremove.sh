#!/bin/sh
# After a removal or upgrade. Only "apt purge" deletes data. Red Hat's packages have nothing like it, so the data stay there.
set -e

if [ "$1" = purge ]; then
	# The directory itself can be a mount point.
	if [ -d /var/lib/tidewire ]; then find /var/lib/tidewire -mindepth 1 -maxdepth 1 ! -name lost+found -exec rm -rf {} +; fi
	rmdir /var/lib/tidewire 2>/dev/null || true
	rm -rf /etc/tidewire
fi
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
fi
