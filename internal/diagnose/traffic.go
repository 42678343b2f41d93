package diagnose

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/internal/timeline"
)

const (
	namedPublishers = 3                // in one finding
	changeWithin    = 10 * time.Minute // how exactly the nodes know when traffic has changed
)

// Each node learns the usual traffic of its streams for each hour. This file combines their reports, and finds a stream
// that gets almost nothing when it usually gets records (a silence), or far more than usual (a flood).

// Traffic compares what a node's replicas of a stream have stored in the last five minutes with the node's history.
// Rates are bytes a second for one replica, on average.
type Traffic struct {
	Rate    float64 `json:"rate,omitempty"`
	Learned bool    `json:"learned,omitempty"` // the history is long enough for the fields below
	Low     float64 `json:"low,omitempty"`     // the usual range at this hour
	High    float64 `json:"high,omitempty"`
	Quiet   float64 `json:"quiet,omitempty"` // the highest rate that counts as silence

	Silent bool      `json:"silent,omitempty"`
	Flood  bool      `json:"flood,omitempty"`
	Long   bool      `json:"long,omitempty"` // the flood has lasted long enough for a warning
	Since  time.Time `json:"since,omitzero"` // of the silence or the flood
}

// Sender identifies a client across its connections.
type Sender = timeline.Client

// Publisher is a client that has published to a stream through a node.
type Publisher struct {
	Sender
	Stream string    `json:"stream"`
	First  time.Time `json:"first"`
	Last   time.Time `json:"last"`
	Rate   float64   `json:"rate"`             // bytes a second in the minutes before Last
	Shared bool      `json:"shared,omitempty"` // Last and Rate include what its connection sends elsewhere
}

// PublisherWindow is the time constant of the moving average Publisher.Rate.
const PublisherWindow = 3 * time.Minute

// RateAt returns the moving average at a later time.
func (p *Publisher) RateAt(now time.Time) float64 {
	return p.Rate * math.Exp(-max(now.Sub(p.Last), 0).Seconds()/PublisherWindow.Seconds())
}

// Interrupted reports whether an outage, a restore, a move or a mirror process decides what the stream stores, instead
// of its publishers.
func (s *Snapshot) Interrupted(st *Stream) bool {
	restored := st.Restoring && st.Mirror == nil
	return restored || st.ReadOnly != nil || mirrorTrouble(st.Mirror, s.Now) != "" || len(s.stopped(st)) > 0
}

// trafficOf combines the reports of the nodes. Its rates are those of the whole stream.
//
// One node cannot decide: its replica may lag or catch up, and it may lack partitions. So a stream is silent only if
// all replicas are quiet. It is flooded if most replicas of one partition say so, and the total is above the usual
// range. Long needs such a majority too.
func (s *Snapshot) trafficOf(st *Stream) (sum Traffic) {
	var learned float64           // how many replicas have a history
	var rate float64              // the sum of their rates
	var busiest float64           // the highest rate of any replica
	var silent, flood []time.Time // since when the replicas that say so have seen a silence or a flood
	for _, g := range st.Groups {
		var voters, floods, long int
		for _, r := range g.Replicas {
			n := s.Node(r.Node)
			if n == nil || r.Joining {
				continue
			}
			t := n.Traffic[st.Name]
			busiest = max(busiest, t.Rate)
			if !t.Learned {
				continue
			}
			learned++
			voters++
			rate += t.Rate
			sum.Low += t.Low
			sum.High += t.High
			sum.Quiet = max(sum.Quiet, t.Quiet)
			if t.Silent {
				silent = append(silent, t.Since)
			}
			if t.Flood {
				floods++
				flood = append(flood, t.Since)
			}
			if t.Long {
				long++
			}
		}
		sum.Flood = sum.Flood || 2*floods > voters
		sum.Long = sum.Long || 2*long > voters
	}
	partitions := float64(len(st.Groups))
	scale := partitions / max(learned, 1) // turns a sum over the replicas into the value for the stream
	sum.Rate = rate * scale
	sum.Low = sum.Low * scale
	sum.High = sum.High * scale
	sum.Quiet = sum.Quiet * partitions
	resumed := st.Activity.PublishedBytes > max(sum.Quiet, sum.Low/2)
	sum.Silent = len(silent) > 0 && busiest*partitions <= sum.Quiet && !resumed
	sum.Flood = sum.Flood && sum.Rate > sum.High
	if sum.Silent {
		sum.Since = slices.MinFunc(silent, time.Time.Compare)
	} else if sum.Flood {
		sum.Since = slices.MinFunc(flood, time.Time.Compare)
	}
	return sum
}

// examineTraffic finds a stream that has gone silent, or gets a flood. Only a long flood is a warning, because a
// warning may be a false alarm at most once a month (docs/benchmarks.md).
func (s *Snapshot) examineTraffic(found *Findings, st *Stream) {
	t := s.trafficOf(st)
	unusual := t.Silent || t.Flood
	if !unusual || st.Sealed || s.Interrupted(st) {
		return
	}
	since := fmt.Sprintf("for %s, since %s", s.elapsed(t.Since), t.Since.UTC().Format("Jan 2 15:04 MST"))
	rates := fmt.Sprintf("It stores %s. Its usual range at this hour is %s to %s.",
		perSecond(t.Rate), perSecond(t.Low), perSecond(t.High))
	if t.Silent {
		f := found.add(levelNote, "stream-silent", st.About(), "Stream %s has been silent %s.", st.Name, since).
			because("%s", rates)
		if t.Low <= t.Quiet {
			f.because("The silence includes times at which it usually gets records.")
		}
		s.nameStopped(f, s.PublishersOf(st), t.Since)
		f.do("Check that its publishers run, and read their errors. To see which are connected:",
			"client", "ls", "--stream", st.Name)
		return
	}
	f := found.add(levelNote, "stream-flood", st.About(), "Stream %s has had far more traffic than usual %s.",
		st.Name, since).
		because("%s", rates)
	if t.Long {
		f.Level = levelWarning
	}
	s.nameFlooding(f, s.PublishersOf(st), t.Since)
	f.do("If that is not intended, stop or fix the publisher. To see the busiest clients:",
		"client", "ls", "--stream", st.Name, "--sort", "publish-bytes").
		do("See whether the disks have room for it:", "forecast")
}

func perSecond(bytes float64) string { return prose.Size(uint64(math.Round(bytes))) + "/s" }

func (s *Snapshot) elapsed(since time.Time) string { return prose.Roughly(max(s.Now.Sub(since), 0)) }

// PublishersOf returns each publisher of a stream once, however many nodes it uses.
func (s *Snapshot) PublishersOf(st *Stream) (all []Publisher) {
	for _, n := range s.Nodes {
		for _, p := range n.Publishers {
			if p.Stream != st.Name {
				continue
			}
			i := slices.IndexFunc(all, func(other Publisher) bool { return other.Sender == p.Sender })
			if i < 0 {
				all = append(all, p)
				continue
			}
			sum := &all[i]
			if p.Last.After(sum.Last) {
				*sum, p = p, *sum // keep the later report, and add the earlier one to it
			}
			if p.First.Before(sum.First) {
				sum.First = p.First
			}
			sum.Rate += p.RateAt(sum.Last)
			sum.Shared = sum.Shared || p.Shared
		}
	}
	return all
}

// busiestAt returns the publishers with the highest rates at a time, at most namedPublishers. The list ends early if
// the next publisher sends less than a tenth of the one before.
func busiestAt(all []Publisher, at time.Time) []Publisher {
	all = slices.DeleteFunc(all, func(p Publisher) bool { return at.Sub(p.Last) > time.Hour })
	slices.SortStableFunc(all, func(a, b Publisher) int { return cmp.Compare(b.RateAt(at), a.RateAt(at)) })
	all = all[:min(len(all), namedPublishers)]
	for i := 1; i < len(all); i++ {
		if !all[i-1].Shared && all[i].RateAt(at) < all[i-1].RateAt(at)/10 {
			return all[:i]
		}
	}
	return all
}

// nameStopped adds to a finding about a silence what the stream's busiest earlier publishers do now.
func (s *Snapshot) nameStopped(f *Finding, all []Publisher, since time.Time) {
	all = slices.DeleteFunc(all, func(p Publisher) bool { return p.First.Sub(since) > changeWithin })
	for _, p := range busiestAt(all, since) {
		switch {
		case s.Now.Sub(p.Last) >= lately:
			f.because("The %s stopped publishing %s ago.", p.Sender, s.elapsed(p.Last))
		case p.Shared:
			f.because("The %s has published to it, and still publishes, possibly only to other streams.", p.Sender)
		default:
			f.because("The %s still sends %s, including refused records.", p.Sender, perSecond(p.Rate))
		}
	}
}

// nameFlooding adds the busiest publishers to a finding about a flood.
func (s *Snapshot) nameFlooding(f *Finding, all []Publisher, since time.Time) {
	for _, p := range busiestAt(all, s.Now) {
		does := "sends " + perSecond(p.RateAt(s.Now))
		if p.Shared {
			does += " to this stream and others"
		}
		if p.First.Sub(since).Abs() <= changeWithin {
			does = fmt.Sprintf("began %s ago, and %s", s.elapsed(p.First), does)
		}
		f.because("The %s %s.", p.Sender, does)
	}
}
