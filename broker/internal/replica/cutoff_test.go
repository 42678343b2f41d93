package replica

import (
	"testing"

	"github.com/tidewire/tidewire/raft"
)

func TestContact(t *testing.T) {
	three := []raft.Member{{Server: "a", Voter: true}, {Server: "b", Voter: true}, {Server: "c", Voter: true}, {Server: "learner"}}
	for name, tc := range map[string]struct {
		leader  raft.ServerID
		members []raft.Member
		up      []raft.ServerID
		want    contact
	}{
		"follows":                      {"b", three, []raft.ServerID{"a", "b"}, contactLeader},
		"leads a majority":             {"a", three, []raft.ServerID{"a", "c"}, contactLeader},
		"is the only voter":            {"a", three[:1], []raft.ServerID{"a"}, contactLeader},
		"leads nobody":                 {"a", three, []raft.ServerID{"a"}, contactMinority},
		"reaches only a learner":       {"b", three, []raft.ServerID{"a", "learner"}, contactMinority},
		"has lost only its leader":     {"b", three, []raft.ServerID{"a", "c"}, contactMajority},
		"waits for an election":        {"", three, []raft.ServerID{"a", "b", "c"}, contactMajority},
		"is new, and knows no member":  {"", nil, []raft.ServerID{"a"}, contactMajority},
		"reaches one of two, not both": {"", three[:2], []raft.ServerID{"a"}, contactMinority},
	} {
		if got := contactOf("a", tc.leader, func() []raft.Member { return tc.members }, tc.up); got != tc.want {
			t.Errorf("a replica that %s has contact %d, want %d", name, got, tc.want)
		}
	}
}
