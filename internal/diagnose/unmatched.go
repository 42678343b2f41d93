package diagnose

import (
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
)

// unmatchedSteps is for how many steps the consumers of a stream must have wanted none of the sampled records.
const unmatchedSteps = 5

// examineUnmatched finds streams whose consumers wanted nearly all records until recently, and want none now.
func (s *Snapshot) examineUnmatched(found *Findings, streams []*Stream) {
	matched := sumFailures(s.Nodes, Matched, byCause)
	for _, t := range sumFailures(s.Nodes, Unmatched, byCause) {
		i := slices.IndexFunc(streams, func(st *Stream) bool { return st.Id == t.Stream })
		j := slices.IndexFunc(matched, func(m *failureSum) bool { return m.Stream == t.Stream })
		if i < 0 || j < 0 || !t.repeats(unmatchedSteps) {
			continue
		}
		st := streams[i]
		m := matched[j]
		// Report only a clear change: no record has matched since the misses began, and until then at least ten records
		// matched for each one that did not.
		earlier := t.Total - t.countInLast(m.Ago+2*FailureStep)
		if m.Ago < time.Duration(t.steps()[unmatchedSteps-1])*FailureStep || m.Total < 4+10*earlier {
			continue
		}
		var filters []string
		for _, c := range st.Consumers {
			filters = append(filters, c.Name+" reads "+strings.Join(c.Filters, " "))
		}
		f := found.add(levelWarning, "stream-unmatched", st.About(),
			"The new records of stream %s match no consumer's filter, but did until %s ago.",
			st.Name, prose.Roughly(m.Ago)).
			do("Correct the subject or the filter. After a change of the filter, " +
				"a seek delivers the records that retention has kept; interest retention keeps none.")
		if len(filters) > 0 {
			f.because("Consumer %s.", prose.SomeNames(filters))
		}
		if t.Words != "" {
			f.because("A new record has the subject %s.", t.Words)
		}
	}
}
