package consume

import (
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/diagnose"
)

// sampleBytes is how much a node reads for sampleMatch in one request.
const sampleBytes = 1 << 20

// sampleMatch checks whether any of the consumers wants the newest record, and counts the result for `tidewire why`.
// That reveals subjects that no filter matches. It does nothing if no record has arrived since the last call.
func (p *Partition) sampleMatch(all []State, budget *int64) {
	st := p.part.Stream()
	if len(all) == 0 || slices.ContainsFunc(all, func(s State) bool { return env.CoversAll(st, s.Config.Filters) }) {
		return
	}
	high := all[0].High
	lastSampled := p.pace.sampled.Swap(high)
	if lastSampled >= high || high == all[0].Start {
		return
	}
	scan := scanner{part: p.part, filters: st.AllSubjects(), budget: budget}
	scan.each([]consumers.Range{{Start: high - 1, End: high}}, func(subject string, _ *replica.Record) bool {
		f := diagnose.Failure{Kind: diagnose.Matched, Stream: st.ID}
		if !slices.ContainsFunc(all, func(s State) bool { return env.Matches(s.Config.Filters, []byte(subject)) }) {
			f.Kind = diagnose.Unmatched
			f.Words = subject
			f.Filters = st.AllSubjects()
		}
		p.node.Failures.Add(f)
		return false
	})
}
