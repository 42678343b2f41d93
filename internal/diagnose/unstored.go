package diagnose

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// Retries cause a few duplicates and conflicts. Fewer than fewUnstored in a minute are normal, and so are fewer
	// than the fraction manyUnstored of the stored records.
	fewUnstored  = 10
	manyUnstored = 0.2
	// manyConflicts is more conflicts in a minute than a few clients cause while they wait for a lock.
	manyConflicts = 300
)

// examineUnstored finds streams that keep not storing many publishes, because these are duplicates or their conditions
// do not hold.
func (s *Snapshot) examineUnstored(found *Findings, streams []*Stream) {
	for _, t := range s.unstored() {
		i := slices.IndexFunc(streams, func(st *Stream) bool { return st.Id == t.Stream })
		if i < 0 || !t.isOngoing() {
			continue
		}
		st := streams[i]
		count := float64(t.countInLast(time.Minute))
		rate := st.Activity.PublishedRecords
		stored := rate * time.Minute.Seconds()
		if count < max(fewUnstored, manyUnstored*stored) {
			continue
		}
		if t.Kind == Deduplicated {
			found.add(levelWarning, "stream-duplicates", st.About(), "Stream %s has discarded %s as duplicates %s.",
				st.Name,
				prose.Plural(t.countInLast(FailureWindow), "record"), t.describePeriod()).
				because("They had the message id of an earlier record, so they were acked but not stored. It stores %s.%s",
					prose.Rate(rate), s.namePublishers(st)).
				do("Unless these are retries, give each record its own id (Nats-Msg-Id). See the clients:",
					"client", "ls", "--stream", st.Name)
		} else {
			f := found.add(levelNote, "stream-conflicts", st.About(), "Stream %s has refused %s %s.", st.Name,
				prose.Numbered(t.countInLast(FailureWindow), "conditional publish", "conditional publishes"),
				t.describePeriod()).
				because("Their expected offset, sequence or revision was not the latest. It stores %s.%s",
					prose.Rate(rate), s.namePublishers(st)).
				do("Look for writers that compete for one key, or that retry without reading again:",
					"client", "ls", "--stream", st.Name)
			if count >= max(manyConflicts, stored/2) {
				f.Level = levelWarning
			}
		}
	}
}

// namePublishers returns a sentence about the current publishers of a stream, after a space; "" if none is known.
func (s *Snapshot) namePublishers(st *Stream) string {
	var names []string
	for _, p := range s.PublishersOf(st) {
		if s.Now.Sub(p.Last) < minQuietTime {
			names = append(names, p.Sender.String())
		}
	}
	if len(names) == 0 {
		return ""
	}
	return " Its publishers: " + prose.SomeNames(names) + "."
}

// Unstored returns the names of the streams that have left out publishes in the last minute.
func (s *Snapshot) Unstored() (names []string) {
	for _, t := range s.unstored() {
		i := slices.IndexFunc(s.Streams, func(st *Stream) bool { return st.Id == t.Stream })
		if i >= 0 && t.countInLast(time.Minute) >= fewUnstored {
			names = append(names, s.Streams[i].Name)
		}
	}
	return names
}

// unstored returns the publishes that were not stored because they were duplicates, or their condition did not hold.
func (s *Snapshot) unstored() []*failureSum {
	return append(sumFailures(s.Nodes, Deduplicated, byCause), sumFailures(s.Nodes, Conflict, byCause)...)
}

// explainFull reports whether a refusal comes from a NATS stream that is at its limit. If so, it adds a finding, once
// for each stream.
func (s *Snapshot) explainFull(found *Findings, t *failureSum) bool {
	st := s.Named[t.About.Stream]
	if t.About.Detail != wire.DetailStreamFull || st == nil {
		return false
	}
	if !slices.ContainsFunc(*found, func(f Finding) bool { return f.About == st.About() }) {
		found.add(LevelProblem, "stream-full", st.About(),
			"Stream %s is full, and refuses the publishes of NATS clients.", st.Name).
			because("It %s, and has discard: new. The %s was refused %s %s.", st.keeps(), t.who(),
				prose.Plural(t.countInLast(FailureWindow), "time"), t.describePeriod()).
			do("Raise its max_msgs or max_bytes with a NATS client. With work-queue or interest retention, " +
				"acks of its consumers also make room.").
			do("Or set discard: old, which deletes the oldest records, including unacked ones.")
	}
	return true
}
