#!/usr/bin/env bash
# Checks deploy/tools/contain, in a few seconds. It only compares mounts and inodes, so it does no harm if the
# containment is broken. Needs root.
set -euo pipefail
cd "$(dirname "$0")"
fail() { echo "$*" >&2; exit 1; }

private=(/run /var/lib /var/log /dev/shm $(findmnt --raw --noheadings --output TARGET --types cgroup,cgroup2))
inodes=$(./contain stat -c %d:%i "${private[@]}")
! stat -c '%d:%i %n' "${private[@]}" | grep -w -F "$inodes" || fail "the command shares these with the host"

types=$(./contain stat -f -c %T /var/lib/kubelet /proc/sys/vm/{overcommit_memory,panic_on_oom} \
	/proc/sys/kernel/{panic,panic_on_oops,keys/root_maxkeys,keys/root_maxbytes} | sort -u)
[ "$types" = tmpfs ] || fail "what a kubelet writes is on: $types"

writable=$(./contain find / /etc /opt /usr /var /dev /sys /sys/module /proc/sys/kernel/pid_max /proc/sys/fs/file-max \
	/proc/sys/net/ipv4/ip_forward /tmp -maxdepth 0 -writable | paste -s -d ' ')
[ "$writable" = "/proc/sys/net/ipv4/ip_forward /tmp" ] || fail "the command can write to: $writable"

./contain ./contain --check
! ./contain --check 2>/dev/null || fail "--check accepts the host"
said=$(./contain sh -c 'umount --no-mtab /proc/sys/kernel/panic && ./contain --check' 2>&1) || true
[[ $said == *"kernel/panic is the host's" ]] || fail "--check misses a sysctl of the host: $said"
