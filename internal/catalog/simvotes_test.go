package catalog

import (
	"slices"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/raft"
)

// answers reports whether a member of the catalog's Raft group runs.
func (w *simWorld) answers(server raft.ServerID) bool {
	id, _ := strconv.ParseUint(strings.TrimSuffix(string(server), ".1"), 10, 64)
	return w.Nodes[id] != nil && w.up(w.node(id))
}

// voters returns how many nodes vote in the catalog, and how many of them run.
func (w *simWorld) voters() (all, running int) {
	for _, m := range w.members {
		if m.Voter {
			if all++; w.answers(m.Server) {
				running++
			}
		}
	}
	return all, running
}

// led reports whether the catalog has a leader.
func (w *simWorld) led() bool {
	all, running := w.voters()
	return running > all/2
}

func (w *simWorld) votes(id uint64) bool {
	server := raft.ServerID(strconv.FormatUint(id, 10) + ".1")
	return slices.ContainsFunc(w.members, func(m raft.Member) bool { return m.Voter && m.Server == server })
}

// vote changes the catalog's voters one at a time, as raft.Group.Reconcile does.
func (w *simWorld) vote() {
	down := w.down()
	if w.voted == w.State && slices.Equal(down, w.votedWithout) {
		return
	}
	w.voted, w.votedWithout = w.State, down
	for changes := 0; w.changeVoter(); changes++ {
		if changes > 20 {
			w.fail("the votes never rest: %v", w.members)
		}
	}
}

func (w *simWorld) changeVoter() (changed bool) {
	for i, m := range w.members {
		if w.answers(m.Server) {
			w.members[i].Contact = w.time()
		}
	}
	voters, learners := w.servers(w.members, w.time())
	if len(voters) != w.Voters() {
		w.fail("%v shall vote, and %d should", voters, w.Voters())
	}
	wanted := slices.Concat(voters, learners)
	w.members = slices.DeleteFunc(w.members, func(m raft.Member) bool { return !m.Voter && !slices.Contains(wanted, m.Server) })
	for _, server := range wanted {
		if !slices.ContainsFunc(w.members, func(m raft.Member) bool { return m.Server == server }) {
			w.members, changed = append(w.members, raft.Member{Server: server}), true
		}
	}
	if changed {
		return true
	}
	missing := false
	for i, m := range w.members {
		if !m.Voter && slices.Contains(voters, m.Server) {
			if missing = true; w.answers(m.Server) {
				w.note("%s gets a vote", m.Server)
				w.members[i].Voter = true
				return true
			}
		}
	}
	for i, m := range w.members {
		if !missing && m.Voter && !slices.Contains(voters, m.Server) {
			if w.members[i].Voter = false; w.led() {
				w.note("%s loses its vote", m.Server)
				return true
			}
			w.members[i].Voter = true
		}
	}
	return false
}
