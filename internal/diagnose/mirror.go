package diagnose

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// A mirror is a stream that the process `tidewire mirror` copies from another cluster, its source. The process reports
// regularly up to which time the copy is complete. The findings here come from these reports.

// mirrorLag is how far a mirror may be behind its source. For a mirror that reports a problem, the limit is half of it.
const mirrorLag = time.Minute

// The kinds of findings about a mirror that does not protect its stream.
const (
	mirrorStopped = "mirror-stopped"
	mirrorBehind  = "mirror-behind"
	mirrorCopying = "mirror-copying"
)

// mirrorTroubles has these kinds, the most serious first.
var mirrorTroubles = []string{mirrorStopped, mirrorBehind, mirrorCopying}

// mirrorTrouble returns the kind of finding that a mirror gets, or "" if it is healthy or nil. now must come from the
// clock of the mirror's cluster.
func mirrorTrouble(m *adminv1.Mirror, now time.Time) string {
	switch {
	case m.GetReportTime() == nil && !m.GetStandby(): // its process may be too old to report
		return ""
	case m.ReportTime != nil && now.Sub(m.ReportTime.AsTime()) > catalog.MirrorSilence:
		return mirrorStopped
	case m.CompleteTime == nil:
		return mirrorCopying
	}
	lag := m.ReportTime.AsTime().Sub(m.CompleteTime.AsTime())
	if lag > mirrorLag || (lag > mirrorLag/2 && m.Problem != "") {
		return mirrorBehind
	}
	return ""
}

// Unmirrored is the report of a mirror process about a stream of its source that it could not create here.
type Unmirrored struct {
	Name, Problem string
	Heard         time.Time
}

// Mirrors summarizes which of some streams are mirrors of other clusters, and which are moving to other clusters.
type Mirrors struct {
	Streams  int        `json:"streams" doc:"number of streams that are mirrors"`
	Standby  int        `json:"standby" doc:"number of those that are standby streams"`
	Sources  []string   `json:"sources,omitempty" doc:"their sources"`
	Complete *time.Time `json:"complete_up_to,omitempty" doc:"all of them have what their sources had at this time; missing if that is not known"`
	ReadOnly int        `json:"read_only" doc:"number of streams that are read-only, because they move to another cluster"`
	MovesTo  []string   `json:"moves_to,omitempty" doc:"where they move"`

	all []*adminv1.Mirror
}

// SumMirrors returns the summary of the streams, or nil if none of the streams is a mirror or read-only.
func SumMirrors(streams ...*adminv1.Stream) *Mirrors {
	sum := new(Mirrors)
	unknown := false
	for _, st := range streams {
		if st.GetReadOnly() != nil {
			sum.ReadOnly++
			sum.MovesTo = append(sum.MovesTo, st.ReadOnly.MovesTo)
		}
		m := st.GetMirror()
		if m == nil {
			continue
		}
		sum.Streams++
		sum.Sources = append(sum.Sources, m.Source)
		sum.all = append(sum.all, m)
		if m.Standby {
			sum.Standby++
		}
		if m.CompleteTime == nil {
			unknown = true
		} else if sum.Complete == nil || m.CompleteTime.AsTime().Before(*sum.Complete) {
			sum.Complete = prose.TimeOf(m.CompleteTime.AsTime())
		}
	}
	if sum.Streams+sum.ReadOnly == 0 {
		return nil
	}
	if unknown {
		sum.Complete = nil
	}
	sum.Sources = distinct(sum.Sources)
	sum.MovesTo = distinct(sum.MovesTo)
	return sum
}

func distinct(all []string) []string { return slices.Compact(slices.Sorted(slices.Values(all))) }

// Trouble returns the kind of the most serious finding about the mirrors, or "". now must come from the clock of their
// cluster.
func (m *Mirrors) Trouble(now time.Time) string {
	for _, kind := range mirrorTroubles {
		if m != nil && slices.ContainsFunc(m.all, func(one *adminv1.Mirror) bool { return mirrorTrouble(one, now) == kind }) {
			return kind
		}
	}
	return ""
}

// Describe returns a phrase such as "standby of a:7420, complete up to 14:03:10 UTC". It is "" if m is nil.
func (m *Mirrors) Describe(now time.Time) string {
	var parts []string
	if m != nil && m.Streams > 0 {
		text := "mirror of "
		if m.Standby > 0 {
			text = "standby of "
		}
		text += prose.SomeNames(m.Sources)
		if m.Complete != nil {
			text += ", complete up to " + timeOfDay(*m.Complete, now)
		} else if m.Trouble(now) != "" {
			text += ", not complete yet"
		}
		parts = append(parts, text)
	}
	if m != nil && m.ReadOnly > 0 {
		parts = append(parts, "read-only, moving to "+prose.SomeNames(m.MovesTo))
	}
	return prose.Printable(strings.Join(parts, "; "))
}

// timeOfDay formats t in UTC, and leaves out the date if it is that of now.
func timeOfDay(t, now time.Time) string {
	return strings.TrimPrefix(t.UTC().Format(time.DateTime+" MST"), now.UTC().Format(time.DateOnly+" "))
}

func sumOf(streams []*Stream) *Mirrors {
	var all []*adminv1.Stream
	for _, st := range streams {
		all = append(all, st.Stream)
	}
	return SumMirrors(all...)
}

// describeMirrors returns a phrase about the mirrors among the streams, to append to Report.State. It is "" if there are
// none.
func (s *Snapshot) describeMirrors(streams ...*Stream) string {
	if sum := sumOf(streams); sum != nil {
		return "; " + sum.Describe(s.Now)
	}
	return ""
}

// servedElsewhere reports whether the clients of the stream use another cluster.
func (st *Stream) servedElsewhere() bool { return st.Mirror != nil || st.ReadOnly != nil }

// examineMirrors adds one finding for all streams in the same state, because they usually have the same process.
func (s *Snapshot) examineMirrors(found *Findings, streams []*Stream) {
	streamsWhere := func(is func(*Stream) bool) []*Stream {
		return slices.DeleteFunc(slices.Clone(streams), func(st *Stream) bool { return !is(st) })
	}
	for _, kind := range mirrorTroubles {
		hasTrouble := func(st *Stream) bool { return mirrorTrouble(st.Mirror, s.Now) == kind }
		// Without a quorum, the node learns of no report, so a working mirror would look stopped.
		if some := streamsWhere(hasTrouble); len(some) > 0 && !found.has("no-quorum") {
			s.explainMirrors(found, kind, some)
		}
	}
	if some := streamsWhere(func(st *Stream) bool { return st.ReadOnly != nil }); len(some) > 0 {
		found.aboutStreams(levelNote, "stream-read-only", some, "A move to %[2]s has made %[1]s read-only.",
			prose.SomeNames(sumOf(some).MovesTo)).
			because("Publishers get an error, and consumers get no records. Clients have to use that cluster.").
			do("If the move was interrupted, run the same `tidewire mirror promote` again. Add `--cancel` to call it off, "+
				"which works until the other cluster takes writes.").
			do("If that cluster has taken over, make this one its standby. Then keep the command running, without `--once`:",
				"mirror", "--all", "--from", "OTHER", "--save", "DIR", "--once")
	}
}

// aboutStreams adds a finding about one stream, or about the cluster if there are several. Their names are the first
// argument of format.
func (all *Findings) aboutStreams(level, kind string, streams []*Stream, format string, args ...any) *Finding {
	if len(streams) == 1 {
		return all.add(level, kind, streams[0].About(), format, append([]any{streams[0].About()}, args...)...)
	}
	var names []string
	for _, st := range streams {
		names = append(names, st.Name)
	}
	which := fmt.Sprintf("%s (%s)", prose.Plural(len(names), "stream"), prose.SomeNames(names))
	f := all.add(level, kind, "cluster", format, append([]any{which}, args...)...)
	f.Streams = names
	return f
}

// explainMirrors adds one finding of a kind in mirrorTroubles, for all streams that have that trouble.
func (s *Snapshot) explainMirrors(found *Findings, kind string, streams []*Stream) {
	sum := sumOf(streams)
	var heard time.Time
	var problems []string
	for _, m := range sum.all {
		if m.ReportTime.AsTime().After(heard) {
			heard = m.ReportTime.AsTime()
		}
		if m.Problem != "" {
			problems = append(problems, m.Problem)
		}
	}
	var f *Finding
	switch kind {
	case mirrorStopped:
		f = found.aboutStreams(levelWarning, kind, streams, "The mirror process of %s has not reported for %s.",
			s.elapsed(heard)).
			because("It has stopped, or cannot reach this cluster.").
			do("Look in the log of `tidewire mirror` why it has ended, and start it again with the same flags. It continues where it stopped.")
		if sum.Standby > 0 {
			f.Level = LevelProblem
		}
	case mirrorBehind:
		f = found.aboutStreams(levelWarning, kind, streams, "The mirror of %s is %s behind its source.",
			s.elapsed(*sum.Complete)).
			do("Look in the log of `tidewire mirror`. Check the source, and the network between the clusters.")
	default: // each new stream has this state for a moment
		f = found.aboutStreams(levelWarning, kind, streams, "The first copy of %s is not complete.").after(burstGrace).
			do("Wait for it. The log of `tidewire mirror` shows its progress.")
		f.early = true
	}
	if source := prose.SomeNames(sum.Sources); sum.Complete == nil {
		f.because("Until the first copy is complete, the mirror is no protection against a loss of %s.", source)
	} else {
		f.because("The mirror is complete up to %s. Only %s has later records and acks.",
			timeOfDay(*sum.Complete, s.Now), source)
	}
	problems = distinct(problems)
	if len(problems) > 0 {
		f.because("The process has reported: %q.", problems[0])
	}
	if len(problems) > 1 {
		f.because("Other streams have other errors, which tidewire stream show prints.")
	}
	if kind != mirrorCopying && sum.Standby > 0 {
		f.do("If the source is lost, preview a failover:", "mirror", "promote", "--all", "--source-lost", "--dry-run")
	} else if kind == mirrorStopped {
		f.do("If the mirror is not needed any more, end it with `tidewire mirror promote`.")
	}
}

// examineUnmirrored adds the streams that a mirror process could not create.
func (s *Snapshot) examineUnmirrored(found *Findings) {
	current := slices.DeleteFunc(slices.Clone(s.Unmirrored), func(u Unmirrored) bool {
		return s.Now.Sub(u.Heard) > catalog.MirrorSilence
	})
	if len(current) == 0 {
		return
	}
	var names []string
	for _, u := range current {
		names = append(names, u.Name)
	}
	found.add(LevelProblem, "mirror-missing", "cluster", "This cluster has no mirror of %s of its source: %s.",
		prose.Plural(len(names), "stream"), prose.SomeNames(names)).
		because("A failover would lack those records. The error for %s: %q.", current[0].Name, current[0].Problem).
		do("Remove the cause. The mirror process tries again by itself. See the streams of this cluster:", "stream", "ls").
		do("If a stream needs no mirror, leave it out with `tidewire mirror --streams`.")
}

// servedHere returns a copy of the consumer without its partitions in mirrors and read-only streams, because clients of
// another cluster process those. It returns c itself if there are none, and nil if nothing is left.
func (s *Snapshot) servedHere(c *adminv1.Consumer) *adminv1.Consumer {
	elsewhere := func(stream string) bool { return s.Named[stream] != nil && s.Named[stream].servedElsewhere() }
	if !slices.ContainsFunc(c.Streams, elsewhere) {
		return c
	}
	streams := slices.DeleteFunc(slices.Clone(c.Streams), elsewhere)
	if len(streams) == 0 {
		return nil
	}
	c = proto.CloneOf(c)
	c.Streams = streams
	c.Lag = &adminv1.Lag{AtMost: c.Lag.GetAtMost()}
	c.MostIdle = nil
	c.PartitionStates = slices.DeleteFunc(c.PartitionStates, func(p *adminv1.ConsumerPartition) bool {
		return elsewhere(p.Stream)
	})
	for _, p := range c.PartitionStates {
		c.Lag.Records += p.Lag.GetRecords()
		oldest := p.Lag.GetOldest()
		if oldest != nil && (c.Lag.Oldest == nil || oldest.AsTime().Before(c.Lag.Oldest.AsTime())) {
			c.Lag.Oldest = oldest
		}
		if p.Idle != nil && (c.MostIdle == nil || p.Idle.AsDuration() > c.MostIdle.Idle.AsDuration()) {
			c.MostIdle = p
		}
	}
	return c
}
