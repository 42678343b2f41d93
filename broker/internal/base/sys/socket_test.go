package sys

import (
	"net"
	"testing"
)

// gnet must not get the zone of an address, as that string belongs to the net package.
func TestAddressesWithoutZone(t *testing.T) {
	tcp := &net.TCPAddr{IP: net.ParseIP("fe80::1"), Port: 7, Zone: "eth0"}
	WithoutZone(tcp)
	if got := tcp.String(); got != "[fe80::1]:7" {
		t.Error(got)
	}
	WithoutZone(&net.UnixAddr{Name: "x"})
	WithoutZone(nil)
}
