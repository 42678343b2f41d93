package env

import (
	"net"
	"slices"
	"strings"
	"testing"
)

func TestWrongExternalAddresses(t *testing.T) {
	for _, c := range []struct {
		cfg  Config
		want string
	}{
		{Config{ExternalAdvertise: "a.example.org"}, "give one host:port"},
		{Config{ExternalAdvertise: ":7430"}, "give one host:port"},
		{Config{ExternalAdvertise: "0.0.0.0:7430"}, "give one host:port"},
		{Config{ExternalAdvertise: "a:0"}, "give one host:port"},
		{Config{ExternalAdvertise: "a:70000"}, "give one host:port"},
		{Config{ExternalAdvertise: "a,b:7430"}, "give one host:port"},
		{Config{ExternalAdvertise: "$(HOST):7430"}, "give one host:port"},
		{Config{ExternalAdvertise: "https://a:7430"}, "give one host:port"},
		{Config{ExternalAdvertise: strings.Repeat("a", 251) + ":7430"}, "give one host:port"},
		{Config{ExternalAdvertise: "a:7420"}, "listen has port 7420 too"},
		{Config{ExternalAdvertise: "a:1", ExternalAddress: "127.0.0.2:7420"}, "listen has port 7420 too"},
		{Config{ExternalAdvertise: "a:1", ExternalAddress: "127.0.0.1:0"}, "needs a port"},
		{Config{ExternalAdvertise: "a:1", ExternalAddress: ":7430"}, "has no certificates"},
		{Config{ExternalAddress: "127.0.0.1:7430"}, "also set advertise-external"},
		{Config{NATSExternalAdvertise: "a:4230"}, "also set nats.listen"},
		{Config{ExternalAdvertise: "a:1", NATSAddress: "127.0.0.1:2", NATSExternalAdvertise: "a:1"}, "listen-external has port 1"},
	} {
		c.cfg.DataDir = "x"
		if err := c.cfg.Validate(); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q at %q: %v, want %q", c.cfg.ExternalAdvertise, c.cfg.ExternalAddress, err, c.want)
		}
	}
}

func TestExternalAddresses(t *testing.T) {
	cfg := Config{DataDir: "x", ExternalAdvertise: "a.example.org:7430", NATSAddress: "127.0.0.1:4222",
		NATSExternalAdvertise: "[2001:db8::1]:4222", NATSExternalAddress: "127.0.0.1:4230"}.WithDefaults()
	if err := cfg.Validate(); err != nil || cfg.ExternalListener() != "127.0.0.1:7430" {
		t.Errorf("listens on %q: %v", cfg.ExternalListener(), err)
	}
	if got := cfg.Hosts(); !slices.Equal(got, []string{"127.0.0.1", "a.example.org", "2001:db8::1"}) {
		t.Errorf("the certificate is for %q", got)
	}
	env := New(t.Context(), nil, cfg, "")
	for port, want := range map[int]Side{0: Inside, 7420: Inside, 4222: Inside, 7430: Outside, 4230: Outside} {
		if got := env.SideOf(&net.TCPAddr{Port: port}); got != want {
			t.Errorf("port %d: side %d", port, got)
		}
	}
}
