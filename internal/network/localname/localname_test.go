package localname

import (
	"context"
	"errors"
	"net"
	"testing"
)

// TestDial checks that only names below .localhost lead to this machine if the resolver fails.
func TestDial(t *testing.T) {
	before := net.DefaultResolver
	defer func() { net.DefaultResolver = before }()
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return nil, errors.New("there is no name server")
	}}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	for host, want := range map[string]bool{
		"127.0.0.1": true, "a.localhost": true, "a.b.LocalHost.": true,
		"example.org": false, "notlocalhost": false, "a.localhost.example.org": false,
	} {
		c, err := Dial(t.Context(), net.JoinHostPort(host, port))
		if err == nil {
			c.Close()
		}
		if (err == nil) != want {
			t.Errorf("%s: %v; want a connection: %t", host, err, want)
		}
	}
}
