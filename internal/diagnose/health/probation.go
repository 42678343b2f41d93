package health

import (
	"cmp"
	"time"
)

// Probation is what the catalog remembers of a node that was sick. The node should not lead until it has been healthy
// for Term. Each new illness is a strike, and more strikes make the term longer.
type Probation struct {
	Cause   Cause `json:"cause,omitempty"` // empty: the probation has ended
	Strikes int   `json:"strikes,omitempty"`
}

const (
	// firstTerm is the probation for a single hang. The second strike gets secondTerm, and each later one doubles that.
	firstTerm  = 3 * time.Second
	secondTerm = time.Minute
	maxStrikes = 7
	// forgiveAfter is for how long a node must be healthy to lose its strikes.
	forgiveAfter = time.Hour
)

// Active reports whether the node is on probation.
func (p Probation) Active() bool { return p.Cause != "" }

// Term returns for how long the node must be healthy before the probation ends.
func (p Probation) Term() time.Duration {
	if p.Strikes < 2 {
		return firstTerm
	}
	return secondTerm << (min(p.Strikes, maxStrikes) - 2)
}

// History is what one node has seen of another one, or of itself. The zero value is that of a node that it has not seen
// yet. Only durations count, so wrong clocks do not matter.
type History struct {
	verdict   Verdict
	probation Probation
	unchanged time.Duration // for how long probation has been in the catalog
	healthy   time.Duration // for how long the node has been healthy
	lastCause Cause
	ill       bool // the node has hardly been healthy since it was sick
	relapsed  bool // it has become sick since probation was stored
}

// Note records the node's current verdict. step is the time since the last call, and stored is the node's probation in
// the catalog.
func (h *History) Note(step time.Duration, v Verdict, stored Probation) {
	// The catalog has a new strike. This node may see the same illness only later, for example if it was partitioned
	// itself. Mark the node as ill now, so that the illness does not count as a relapse and get a second strike.
	if stored.Strikes > h.probation.Strikes {
		h.ill = true
		h.healthy = 0
	}
	h.verdict = v
	h.unchanged += step
	if stored != h.probation {
		h.probation = stored
		h.unchanged = 0
		// A newly stored probation accounts for the relapse.
		h.relapsed = h.relapsed && !stored.Active()
	}
	switch {
	case v.Sick() != "" || v.Broke:
		// Only the change from healthy to ill is a relapse, so one illness counts once.
		h.relapsed = h.relapsed || !h.ill
		h.ill = true
		h.healthy = 0
		h.lastCause = cmp.Or(v.Sick(), Silent)
	case v.Works:
		h.healthy += step
		h.ill = h.ill && h.healthy < reconnectedFor // the reports about one outage do not all end together
		if h.healthy >= firstTerm {
			h.relapsed = false
			h.lastCause = ""
		}
	}
}

// Review returns the probation that the catalog should have.
func (h *History) Review() Probation {
	p := h.probation
	losing := h.verdict.Loses != ""
	// A node that stutters relapses each second. That counts once in each term, so the term grows with the illness.
	mayGrow := !p.Active() || p.Strikes < 2 || h.unchanged >= p.Term()
	switch {
	case losing && mayGrow:
		// A node that keeps losing time starts at two strikes, because firstTerm is meant for a single hang.
		return Probation{Cause: h.lastCause, Strikes: min(max(p.Strikes+1, 2), maxStrikes)}
	case h.relapsed && mayGrow:
		return Probation{Cause: h.lastCause, Strikes: min(p.Strikes+1, maxStrikes)}
	case losing && (p.Cause == Silent || p.Cause == DiskHung):
		// The term may not grow yet. Store the cause anyway, because it tells the operator more than a hang does.
		return Probation{Cause: h.lastCause, Strikes: p.Strikes}
	case h.healthy >= forgiveAfter && !p.Active():
		return Probation{}
	case min(h.healthy, h.unchanged) >= p.Term():
		// The node has been healthy for a whole term since the probation was stored. The probation ends, but the
		// strikes stay until forgiveAfter.
		return Probation{Strikes: p.Strikes}
	}
	return p
}

// Fitness orders nodes by how well they would lead. A leader gives way to a node with a lower value.
type Fitness uint8

// The values of Fitness.
const (
	Fit         Fitness = iota
	OnProbation         // or it was sick a moment ago
	Losing              // Verdict.Loses
	Excluded            // it stops, or an operator or the autopilot has said that it should not lead
	Hanging             // Verdict.Hangs
)

// Fitness returns how well the node would lead. It is never Excluded.
func (h *History) Fitness() Fitness {
	switch {
	case h.verdict.Hangs != "":
		return Hanging
	case h.verdict.Loses != "":
		return Losing
	case h.probation.Active() || h.lastCause != "":
		return OnProbation
	}
	return Fit
}
