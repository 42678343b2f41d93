package cli

import (
	"testing"

	"github.com/spf13/cobra"
)

func TestZoneOfACommand(t *testing.T) {
	for _, tc := range []struct {
		env   string
		flags []string
		want  string
		bad   bool
	}{
		{want: "of-context"},
		{env: "of-env", want: "of-env"},
		{env: "of-env", flags: []string{"--zone", "of-flag"}, want: "of-flag"},
		{env: "of-env", flags: []string{"--zone="}},
		{flags: []string{"--server", "other"}},
		{flags: []string{"--zone", "a/b"}, bad: true},
		{env: "a b", bad: true},
	} {
		a := &App{Getenv: func(name string) string { return map[string]string{"TIDEWIRE_ZONE": tc.env}[name] }}
		c := new(cobra.Command)
		cn := a.ReadingConnection(c)
		cn.readEntry = func() (*ContextEntry, error) { return &ContextEntry{Server: "a", Zone: "of-context"}, nil }
		if err := c.ParseFlags(tc.flags); err != nil {
			t.Fatal(err)
		}
		if got, err := cn.readZone(); got != tc.want || (err != nil) != tc.bad {
			t.Errorf("%+v: got %q, %v", tc, got, err)
		}
	}
}
