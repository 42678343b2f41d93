package diagnose

import (
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
)

// Reached is a limit of a quota that has slowed down or refused a client in the last minute.
type Reached struct {
	Who   string `json:"who"`
	Limit string `json:"limit"`
	Most  uint64 `json:"most"`
	Rate  bool   `json:"rate,omitempty"`
	Now   bool   `json:"now,omitempty"` // in the last seconds
}

// quotaGrace is longer than one burst stays in Reached.
const quotaGrace = time.Minute + WatchEvery + WatchEvery/2

// reachedQuotas returns the limits that any node has reached, each once.
func (s *Snapshot) reachedQuotas() (all []Reached) {
	for _, n := range s.Nodes {
		for _, r := range n.Reached {
			if i := slices.IndexFunc(all, func(o Reached) bool { return o.Who == r.Who && o.Limit == r.Limit }); i < 0 {
				all = append(all, r)
			} else if r.Now {
				all[i] = r
			}
		}
	}
	return all
}

// examineQuotas finds the quotas that hold their clients back. That is what they are for, so a burst gets a note.
func (s *Snapshot) examineQuotas(found *Findings, about Target) {
	for _, r := range s.reachedQuotas() {
		what := "The cluster has refused requests of %s in the last minute: its quota %s is %d."
		if r.Rate {
			what = "The cluster has throttled %s in the last minute: its quota %s is %d a second."
		}
		f := found.add(levelNote, "quota-reached", "cluster", what, r.Who, r.Limit, r.Most).
			do("See what it uses:", "quota", "ls", operand(r.Who)).
			do("If it needs more, raise the quota, for example to twice as much:",
				"quota", "set", operand(r.Who), "--"+strings.ReplaceAll(r.Limit, "_", "-"), min(2*r.Most, 1<<53))
		if about.Kind == "" {
			f.Level = levelWarning
			f.gracePeriod = quotaGrace
			f.early = true
			f.variant = r.Who + " " + r.Limit
			if r.Now {
				f.gracePeriod = burstGrace
			}
		}
	}
}

// examineRateLimit finds a stream whose rate limit holds its publishers back.
func (s *Snapshot) examineRateLimit(found *Findings, st *Stream) {
	own := st.MaxPublishRate
	auto := st.AutopilotPublishRate
	waited := func(f Failure) bool { return f.Kind == Throttled && f.Stream == st.Id && f.Ago < WatchEvery }
	throttled := func(n *Node) bool { return slices.ContainsFunc(n.Failures, waited) }
	if (own == 0 && auto == 0) || !slices.ContainsFunc(s.Nodes, throttled) {
		return
	}
	f := found.add(levelWarning, "quota-reached", st.About(), "The rate limit of stream %s throttles its publishers.",
		st.Name).
		do("See which clients publish most to it:", "client", "ls", "--stream", st.Name, "--sort", "publish-bytes")
	f.gracePeriod = burstGrace
	f.early = true
	setByOperator := auto == 0 || (own != 0 && own <= auto)
	if setByOperator {
		f.because("An operator has set it to %s/s.", prose.Size(own)).
			do("Raise the limit, or remove it:", "stream", "edit", operand(st.Name), "--max-publish-rate", 0)
	} else {
		f.because("The autopilot has set it to %s/s, because the stream would fill a disk.", prose.Size(auto)).
			do("Stop the flood, or make room. To lift the autopilot's limits at once:", "autopilot", "--throttle=false")
	}
}
