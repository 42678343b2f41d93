package cli

import "testing"

func TestResolved(t *testing.T) {
	for _, x := range []struct {
		context, given string
		protected      bool
	}{
		{"localhost:7420", "127.0.0.1", true},
		{"127.0.0.1", "LOCALHOST", true},
		{"[::ffff:127.0.0.1]:7420", "127.0.0.1", true},
		{"[0:0:0:0:0:0:0:1]:1", "[::1]:1", true},
		{"127.0.0.1:7420", "localhost:7421", false},
		{"a.invalid,localhost", "b.invalid,127.0.0.1:7420", true},
		{"a.invalid", "b.invalid", false},
	} {
		all := &Contexts{Contexts: []ContextEntry{{Name: "open", Server: x.given}, {Name: "prod", Server: x.context, Protected: true}}}
		if got := all.protects(t.Context(), x.given, "") == "prod"; got != x.protected {
			t.Errorf("%s by %s: protected is %v", x.context, x.given, got)
		}
	}
}
