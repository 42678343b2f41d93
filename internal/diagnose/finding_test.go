package diagnose

import (
	"strings"
	"testing"
)

func TestAddFlags(t *testing.T) {
	var found Findings
	f := found.add(levelNote, "", "", "").do("", "explain", "DENIED").do("", "client", "ls").do("", "health", "--server", "b").do("Wait.").
		do("", "consumer", "seek", operand("--yes"), 7, "--stream", "-a").do("", "sub", operand("a.?"), "--last", 5)
	found.AddFlags([][2]string{{"--server", "a"}})
	for i, want := range []string{"tidewire explain DENIED", "tidewire client ls --server a", "tidewire health --server b", "",
		"tidewire consumer seek --stream -a --server a -- --yes 7", "tidewire sub 'a.?' --last 5 --server a"} {
		if got := f.Do[i].Command; got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

func TestApplicationsOf(t *testing.T) {
	for ids, want := range map[string]string{
		"billing-1 analytics-7f9c-x2 billing-2": "analytics billing",
		"rdkafka sarama":                        "rdkafka sarama",
		"billing-blue billing-green":            "",
		"mars venus pluto":                      "",
		"abc4e1f0-91 fade77c2-03":               "",
	} {
		if got := strings.Join(ApplicationsOf(strings.Fields(ids)), " "); got != want {
			t.Errorf("%s: %q, want %q", ids, got, want)
		}
	}
}
