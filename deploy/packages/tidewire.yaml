# Settings of this node. As they are, it serves only clients on this machine.
#
# All settings, with their defaults: /usr/share/doc/tidewire/examples/every-setting.yaml
# After a change:                    tidewire config check /etc/tidewire/tidewire.yaml && systemctl reload tidewire

data: /var/lib/tidewire
listen: 127.0.0.1:7420
