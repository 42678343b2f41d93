package diagnose

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const (
	lately  = time.Minute            // a stream that was read or published to within this time is in use
	slowAck = 100 * time.Millisecond // far more than a sync and a round trip should take
)

var streamChecks = []string{"streams: each partition can commit, publishes are acknowledged fast, and a client reads the records"}

// About is the name by which findings refer to the stream.
func (st *Stream) About() string { return "stream " + st.Name }

// records says how many records the stream has.
func (st *Stream) records() string {
	return prose.AtMost(st.Activity.RecordsAtMost, prose.Plural(st.Activity.Records, "record"))
}

// describe says what happens in the stream at present.
func (st *Stream) describe(withheld bool) string {
	a := st.Activity
	said := fmt.Sprintf("%s (%s) in %s; %s published",
		st.records(), prose.Size(a.Bytes), prose.Plural(st.Partitions, "partition"), prose.Rate(a.PublishedRecords))
	if a.Ack != nil {
		said += ", acknowledged after " + prose.Span(a.Ack.AsDuration())
	}
	said += fmt.Sprintf("; %s, %s", prose.Plural(a.Subscriptions, "subscription"),
		prose.Plural(len(st.Consumers), "consumer")) + youMaySee(withheld)
	if !st.hasAllLeaders() {
		said += "; partitions without a leader may not be counted"
	}
	return said
}

// hasAllLeaders reports whether all partitions have a leader.
func (st *Stream) hasAllLeaders() bool {
	return !slices.ContainsFunc(st.Groups, func(g Group) bool { return g.Leader == 0 })
}

// limits are the limits of the stream's retention, in words.
func (st *Stream) limits() (all []string) {
	r := st.Retention
	if r.GetMaxAge() != nil {
		all = append(all, "records for "+prose.Duration(r.MaxAge.AsDuration()))
	}
	if r.GetMaxBytes() > 0 {
		all = append(all, prose.Size(r.MaxBytes)+" in each partition")
	}
	if r.GetMaxRecords() > 0 {
		all = append(all, prose.Plural(r.MaxRecords, "record")+" in each partition")
	}
	if st.KeepLatest > 0 {
		all = append(all, fmt.Sprintf("the newest %s of each key", prose.Plural(st.KeepLatest, "record")))
	}
	return all
}

// keeps describes the stream's retention, in a phrase such as "keeps all records for ever".
func (st *Stream) keeps() string {
	if limits := st.limits(); len(limits) > 0 {
		return "keeps " + strings.Join(limits, ", or ")
	}
	if st.RemovesFinished != "" {
		return "keeps records until they are acked"
	}
	return "keeps all records for ever"
}

// examineStream adds what is wrong with a stream. If asked is set, the user has asked about this stream, so it also
// reports symptoms whose cause has its own finding.
func (s *Snapshot) examineStream(found *Findings, st *Stream, asked bool) {
	if asked {
		s.examinePartitions(found, st)
	}
	s.examineLosses(found, st)
	examineRecovered(found, st)
	s.examineTopicConfigs(found, st)
	if st.Restoring && st.Mirror == nil {
		found.add(levelWarning, "stream-restoring", st.About(),
			"Stream %s is being restored, so it takes no publishes and deletes nothing.", st.Name).
			do("If the restore was interrupted, run the same tidewire backup restore again.")
		return
	}
	if st.Activity.Ack.AsDuration() >= slowAck && len(s.stopped(st)) == 0 {
		s.explainSlow(found, st, asked)
	}
	s.examineRateLimit(found, st)
	s.examineTraffic(found, st)
	s.examineReaders(found, st, asked)
}

// explainSlow adds a stream with slow acknowledgements, unless a finding about one of its nodes is the cause. Those
// must be in found already.
func (s *Snapshot) explainSlow(found *Findings, st *Stream, asked bool) {
	var slowest, cause *Node
	for _, n := range s.nodesOf(st) {
		if n.Activity.GetSync() != nil && (slowest == nil || n.Activity.Sync.AsDuration() > slowest.Activity.Sync.AsDuration()) {
			slowest = n
		}
	}
	// A batch also waits for the entries before it.
	if slowest != nil && 4*slowest.Activity.Sync.AsDuration() >= st.Activity.Ack.AsDuration() {
		cause = slowest
	}
	if !asked && slices.ContainsFunc(*found, func(f Finding) bool {
		return f.Kind == "disk-slow" && cause != nil && f.About == cause.About() ||
			slices.Contains([]string{"node-overloaded", "cpu-slow", "network-slow"}, f.Kind) &&
				slices.ContainsFunc(s.nodesOf(st), func(n *Node) bool { return n.About() == f.About })
	}) {
		return
	}
	f := found.add(levelWarning, "stream-slow", st.About(), "Publishes to stream %s wait %s for their acknowledgement.",
		st.Name, prose.Span(st.Activity.Ack.AsDuration())).after(burstGrace)
	if cause != nil {
		f.because("A sync takes %s on node %d.", prose.Span(cause.Activity.Sync.AsDuration()), cause.Id).
			do("Look at that node:", "why", "node", cause.Id)
		return
	}
	if slowest != nil {
		f.because("The disks do not explain it: a sync takes at most %s.", prose.Span(slowest.Activity.Sync.AsDuration()))
	}
	if st.Replicas > 1 {
		f.because("Each ack also waits for one network round trip between the nodes.")
		if best := s.verdict(s.Asked).Trip; best.Mean > 0 {
			f.because("That takes %s from node %d.", prose.Span(best.Mean), s.Asked)
		}
	}
	f.because("The stream gets %s/s. That may be more than its leaders can take, or their processors or the network are busy.",
		prose.Size(uint64(st.Activity.PublishedBytes))).
		do("See how the load is spread:", "top", "nodes").nameBusiest(s.nodesOf(st)...)
}

// examineReaders finds a stream that no client reads. A stream that keeps the newest records of each key is there to be
// read at any time.
func (s *Snapshot) examineReaders(found *Findings, st *Stream, asked bool) {
	a := st.Activity
	readLately := a.SinceRead != nil && a.SinceRead.AsDuration() < lately
	read := a.Subscriptions > 0 || len(st.Consumers) > 0 || s.Withheld[st.Id] || readLately
	unknown := !st.hasAllLeaders() || s.Unanswered || slices.ContainsFunc(s.nodesOf(st), func(n *Node) bool {
		return n.Activity == nil
	})
	if read || unknown || a.Records == 0 || st.KeepLatest > 0 || st.servedElsewhere() {
		return
	}
	level := levelNote // many streams are only there to be read later
	if asked && a.SincePublished != nil && a.SincePublished.AsDuration() < 10*lately {
		level = levelWarning
	}
	f := found.add(level, "stream-unread", st.About(),
		"Nobody reads stream %s: it has no subscribers and no consumers.", st.Name).
		because("It has %s and %s.", st.records(), st.keeps())
	if a.PublishedRecords > 0 {
		f.because("Clients publish %s.", prose.Rate(a.PublishedRecords))
	} else if a.SincePublished != nil {
		f.because("The newest arrived %s ago.", prose.Roughly(a.SincePublished.AsDuration()))
	}
	if a.SinceRead != nil {
		f.because("A client last read it %s ago.", prose.Roughly(a.SinceRead.AsDuration()))
	}
	f.do("Start the application that should read it. If that runs, compare its filter with the subjects of the records:",
		"sub", operand(st.Subjects[len(st.Subjects)-1]), "--last", 5, "--no-follow", "-o", "wide")
}

// examineArrivals says that no records arrive. That is often intended, so only a question about the stream or its
// consumers leads here.
func examineArrivals(found *Findings, st *Stream) {
	var f *Finding
	switch a := st.Activity; {
	case slices.ContainsFunc(*found, func(f Finding) bool { return f.Kind == "stream-silent" && f.About == st.About() }):
		return
	case !st.hasAllLeaders() || st.Restoring || st.ReadOnly != nil || a.SincePublished != nil &&
		a.SincePublished.AsDuration() < lately:
		return
	case a.SincePublished != nil:
		f = found.add(levelNote, "stream-quiet", st.About(), "Nothing was published to stream %s for %s.",
			st.Name, prose.Roughly(a.SincePublished.AsDuration()))
	case a.Records == 0:
		f = found.add(levelNote, "stream-quiet", st.About(), "Stream %s is empty, and nothing is published to it.", st.Name)
	default:
		f = found.add(levelNote, "stream-quiet", st.About(),
			"Nothing was published to stream %s since the nodes that have led it were started.", st.Name)
	}
	f.because("It captures %s.", prose.SomeNames(st.Subjects)).
		do("If a client publishes, see where its records go:", "why", "subject", "SUBJECT")
}

// examineRetention says why a stream does not get smaller. Only a question about the stream or about its node leads here.
func (s *Snapshot) examineRetention(found *Findings, st *Stream) {
	const seeRetention = "See what it holds:"
	a := st.Activity
	r := st.Retention
	partitions := uint64(st.Partitions)
	switch {
	case a.Records == 0 || st.Restoring:
	case len(st.limits()) == 0 && st.RemovesFinished != "":
		found.add(levelNote, "stream-unlimited", st.About(), "Stream %s %s, and uses %s.",
			st.Name, st.keeps(), prose.Size(a.Bytes)).
			because("It has no limit, so it grows while a consumer lags.").
			do("See the lag:", "consumer", "ls")
	case len(st.limits()) == 0:
		found.add(levelNote, "stream-unlimited", st.About(), "Stream %s keeps all records for ever, and uses %s.",
			st.Name, prose.Size(a.Bytes)).
			because("Reading or acknowledging a record does not delete it.").
			do(seeRetention, "stream", "show", operand(st.Name)).
			do("To free space, set a limit, which deletes older records:",
				"stream", "edit", operand(st.Name), "--max-age", "DURATION")
	case st.KeepsWhenFull:
		if r.GetMaxBytes() > 0 && a.Bytes/partitions > r.MaxBytes {
			found.add(levelNote, "stream-over-limit", st.About(), "Stream %s has more than its limit: %s.",
				st.Name, prose.Size(a.Bytes)).
				because("Its limits by size and number remove only records that newer ones have replaced.").
				do(seeRetention, "stream", "show", operand(st.Name)).
				do("To remove records, which cannot be undone:", "stream", "purge", operand(st.Name), "--subject", "FILTER")
		}
	case r.GetMaxBytes() > 0 && a.Bytes/partitions > r.MaxBytes, r.GetMaxRecords() > 0 &&
		a.Records/partitions > r.MaxRecords:
		f := found.add(levelNote, "stream-over-limit", st.About(), "Stream %s has more than its limit: %s (%s).",
			st.Name, st.records(), prose.Size(a.Bytes)).
			because("It %s, but retention deletes only entire segments.", st.keeps())
		if i := slices.IndexFunc(s.Nodes, func(n *Node) bool { return n.Activity != nil }); i >= 0 {
			f.because("So each partition can have up to %s more.", prose.Size(s.Nodes[i].Activity.SegmentBytes))
		}
		f.do(seeRetention, "stream", "show", operand(st.Name)).
			do("To remove old records at once, which cannot be undone:",
				"stream", "purge", operand(st.Name), "--before", "WHERE")
	}
}

// examineDeleted adds a deleted stream, which still uses space.
func (s *Snapshot) examineDeleted(found *Findings, st *adminv1.Stream) *Finding {
	f := found.add(levelNote, "stream-deleted", "stream "+st.Name,
		"Stream %s (#%d) was deleted %s ago, and its records are still on disk.", st.Name, st.Id,
		prose.Roughly(max(s.Now.Sub(st.DeleteTime.AsTime()), 0)))
	if st.DeletedBytes > 0 {
		f.because("They use %s on the node that was asked.", prose.Size(st.DeletedBytes))
	}
	f.because("Nobody can publish to it or read it. It is purged %s.",
		prose.When(prose.TimeOf(st.PurgeTime.AsTime()), s.Now)).
		do("Bring it back:", "stream", "undelete", "--id", st.Id)
	for _, t := range s.refusals(func(c Cause) bool { return c.inStream(st) }) {
		if s.needsDeleted(t, st) {
			f.Level = LevelProblem
			return f.because("The %s still needs it, and was refused %s ago.", t.who(), prose.Roughly(t.Ago)).
				do("Or stop its clients.")
		}
	}
	return f.do("Free the space now, which cannot be undone:", "stream", "purge", "--id", st.Id)
}
