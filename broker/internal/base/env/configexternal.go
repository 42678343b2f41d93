package env

import (
	"net"
	"net/netip"
	"regexp"
	"strconv"

	"github.com/tidewire/tidewire/proto/wire"
)

// ExternalListener is where the node listens for outside clients; "" if it does not.
func (c *Config) ExternalListener() string {
	return externalListener(c.ExternalAddress, c.ExternalAdvertise, c.Address)
}

// NATSExternalListener is where the node listens for outside NATS clients; "" if it does not.
func (c *Config) NATSExternalListener() string {
	return externalListener(c.NATSExternalAddress, c.NATSExternalAdvertise, c.NATSAddress)
}

// externalListener returns listen if it is set. Otherwise, with an advertised address, it returns that port on the host
// of the internal listener.
func externalListener(listen, advertise, inside string) string {
	if listen != "" || advertise == "" {
		return listen
	}
	host, _, _ := net.SplitHostPort(inside)
	return net.JoinHostPort(host, strconv.Itoa(portOf(advertise)))
}

// validateExternal checks the settings for outside clients. Each external listener needs its own port, because SideOf
// tells outside clients by it.
func (c *Config) validateExternal(bad func(field, format string, args ...any)) {
	if c.NATSExternalAdvertise != "" && c.NATSAddress == "" {
		bad("NATSExternalAdvertise", "the node serves no NATS clients: also set nats.listen")
	}
	taken := map[int]string{ // the setting that uses each port
		portOf(c.Address):      "listen",
		portOf(c.AdminAddress): "admin.listen",
		portOf(c.NATSAddress):  "nats.listen",
		portOf(c.KafkaAddress): "kafka.listen",
	}
	listeners := []struct{ field, key, advertise, listen string }{
		{field: "External", key: "", advertise: c.ExternalAdvertise, listen: c.ExternalListener()},
		{field: "NATSExternal", key: "nats.", advertise: c.NATSExternalAdvertise, listen: c.NATSExternalListener()},
	}
	for _, e := range listeners {
		switch port := portOf(e.listen); {
		case e.listen == "":
		case e.advertise == "":
			bad(e.field+"Address", "outside clients need an address for this node: also set %sadvertise-external", e.key)
		case !dialable(e.advertise):
			bad(e.field+"Advertise",
				"clients cannot connect to %q: give one host:port, such as node1.example.org:7430 or [2001:db8::1]:7430",
				e.advertise)
		case port == 0:
			bad(e.field+"Address", "%q needs a port from 1 to 65535", e.listen)
		case taken[port] != "":
			bad(e.field+"Advertise", "outside clients need their own port, but %s has port %d too: "+
				"advertise another port, or set %slisten-external to one and forward %s to it",
				taken[port], port, e.key, e.advertise)
		default:
			taken[port] = e.key + "listen-external"
		}
	}
}

var hostName = regexp.MustCompile(`^[\w-]+(\.[\w-]+)*\.?$`)

// dialable reports whether an address names one host and one port.
func dialable(address string) bool {
	if portOf(address) == 0 || len(address) > wire.MaxText {
		return false
	}
	host, _, _ := net.SplitHostPort(address)
	if ip, err := netip.ParseAddr(host); err == nil {
		return !ip.IsUnspecified()
	}
	return len(host) <= 253 && hostName.MatchString(host)
}

// portOf returns the port of host:port, or 0.
func portOf(address string) int {
	if address == "" {
		return 0
	}
	_, port, _ := net.SplitHostPort(address)
	number, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return 0
	}
	return int(number)
}
