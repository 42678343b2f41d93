package hostcheck

import "testing"

func TestKnown(t *testing.T) {
	names := []string{"", "Broker.example.org"}
	for header, want := range map[string]bool{
		"127.0.0.1:7420": true, "192.0.2.7": true, "[::1]:7420": true, "localhost:7420": true, "LOCALHOST.": true,
		"broker.example.org:7420": true, "broker.example.org.": true,
		"": false, ":7420": false, "other.example:7420": false, "127.0.0.1.other.example": false, "localhost.other.example": false,
		"a.broker.example.org": false, "broker.example.org.other.example": false,
	} {
		if got := Known(header, names); got != want {
			t.Errorf("%q: %t", header, got)
		}
	}
}
