package define

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// A survey asks the partition leaders for what only they know about a consumer, such as its members and offsets.

// question is the request of a survey (peer.AskSurvey). A node answers for the partitions of the streams that it leads,
// once they have applied the catalog up to Stamp.
type question struct {
	Stamp   consume.Stamp
	Streams []uint64 // ascending
	Name    string   `json:",omitempty"` // empty: all consumers

	Start   *wire.Start `json:",omitempty"` // report the offset of this start
	Details bool        `json:",omitempty"` // describe the consumer and its members
	Filters []string    `json:",omitempty"` // with Details: may the members read these?
	Moved   bool        `json:",omitempty"` // an operator has moved or removed the consumer
	Idle    bool        `json:",omitempty"` // report how long each consumer that can expire has had no member
	Strays  bool        `json:",omitempty"` // list the copies to import, and do not wait for the catalog
}

// answer is the reply of one node.
type answer struct {
	Partitions []report
	Members    map[string]member        `json:",omitempty"` // by name
	Idle       map[uint64]time.Duration `json:",omitempty"`
}

// report is the reply for one partition, from its leader.
type report struct {
	replica.Key
	Offset    uint64      `json:",omitempty"` // of Start
	High      uint64      `json:",omitempty"` // with Details: the high watermark
	Err       *wire.Error `json:",omitempty"` // why there is no Offset
	Unmoved   bool        `json:",omitempty"` // with Start: the partition stores nothing for the consumer
	Kafka     bool        `json:",omitempty"` // only Kafka clients use the consumer
	Rejoining bool        `json:",omitempty"` // members of the previous leader may still join
	// Foreign is the local or dormant consumer with this name, if there is one.
	Foreign *consume.View   `json:",omitempty"`
	Strays  []*consume.View `json:",omitempty"`
}

// member describes a connected member of the consumer.
type member struct {
	Filters []string // that it has declared
	Denied  bool     `json:",omitempty"` // it may not read question.Filters
}

// answer serves a question at this node.
func (d *Definer) answer(ctx context.Context, q question) (out answer, err error) {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime/2)
	defer cancel()
	if err := d.consumers.CatchUp(ctx, q.Stamp); err != nil {
		return out, err
	}
	out.Members = make(map[string]member)
	for p := range d.consumers.LedIn(q.Streams...) {
		r := report{Stream: p.Replica().Stream().ID, Number: p.Replica().Number}
		if d.fill(ctx, p, &q, &r, out.Members) {
			out.Partitions = append(out.Partitions, r)
		}
	}
	if q.Moved {
		d.consumers.NoteMoved(q.Name, q.Streams)
	}
	if q.Idle {
		out.Idle = d.consumers.Idle()
		d.waiting.addTo(out.Idle, d.Catalog.State())
	}
	return out, nil
}

// fill completes the report of a partition, and returns false if the partition cannot answer.
func (d *Definer) fill(ctx context.Context, p *consume.Partition, q *question, r *report,
	members map[string]member) (ok bool) {
	if q.Strays {
		r.Strays, _, ok = p.Strays()
		return ok
	}
	if p.AwaitCatalog(ctx, q.Name) != nil {
		return false
	}
	if q.Start != nil {
		r.Unmoved = p.Unmoved(q.Name)
		var err error
		r.Offset, err = p.Replica().Resolve(*q.Start)
		if err != nil {
			r.Err = d.WireError(err)
		}
	}
	if q.Details {
		r.High = p.Replica().High()
	}
	if v := p.View(q.Name); q.Details && v != nil {
		r.Kafka = v.Kafka
		r.Rejoining = v.Rejoining
		if v.Definition == 0 || v.Dormant {
			r.Foreign = v
		}
		for _, m := range v.Members {
			if _, known := members[m.Name]; !known {
				members[m.Name] = member{Filters: m.Filters, Denied: q.Filters != nil && !m.MayRead(q.Filters)}
			}
		}
	}
	return p.Replica().Leads()
}

// survey has the answers of all nodes.
type survey struct {
	reports map[replica.Key]*report
	members map[string]member
	idle    map[uint64]time.Duration
	servers []raft.ServerID // that have reported a partition
}

// survey asks the leaders of some streams. It repeats the question while a partition may be in an election, for up to
// peer.StatusTime in all. It leaves out streams that are being restored.
func (d *Definer) survey(ctx context.Context, streams []*catalog.Stream, q question) *survey {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	s := &survey{
		reports: make(map[replica.Key]*report),
		members: make(map[string]member),
		idle:    make(map[uint64]time.Duration),
	}
	state := d.Catalog.State()
	q.Stamp = consume.StampOf(state)
	streams = filterStreams(streams, func(st *catalog.Stream) bool { return !st.HoldsCopies() })
	if len(streams) == 0 && !q.Idle {
		return s
	}
	pauses := backoff.Pauses{First: 5 * time.Millisecond, Limit: peer.StatusTime / 8}
	for ctx.Err() == nil {
		q.Streams = nil
		for _, st := range streams {
			q.Streams = append(q.Streams, st.ID)
		}
		slices.Sort(q.Streams)
		var down []uint64
		for got := range peer.AskAll[answer](ctx, d.peers, d.peers.Everyone(state), peer.AskSurvey, q) {
			if got.Err != nil {
				down = append(down, got.Node)
				continue
			}
			// Moved and Idle concern each node, not only the leaders. For a Start, a deposed leader may answer first
			// with an old offset. Any other question is done once each partition has answered.
			needsAll := q.Moved || q.Idle || q.Start != nil
			s.add(got.From, &got.Reply)
			if !needsAll && s.complete(streams...) {
				break
			}
		}
		streams = filterStreams(streams, func(st *catalog.Stream) bool { return s.mayStillAnswer(st, down) })
		if len(streams) == 0 || !d.Pause(pauses.Next()) {
			break
		}
	}
	return s
}

// add merges the answer of one node. Of two reports for a partition, it keeps that with the higher offset.
func (s *survey) add(from raft.ServerID, a *answer) {
	for i := range a.Partitions {
		if r := &a.Partitions[i]; s.reports[r.Key] == nil || s.reports[r.Key].Offset <= r.Offset {
			s.reports[r.Key] = r
		}
	}
	maps.Copy(s.members, a.Members)
	for id, idle := range a.Idle {
		if other, known := s.idle[id]; !known || idle < other {
			s.idle[id] = idle
		}
	}
	if len(a.Partitions) > 0 && !slices.Contains(s.servers, from) {
		s.servers = append(s.servers, from)
	}
}

// of returns the report of a partition, or nil.
func (s *survey) of(st *catalog.Stream, partition int) *report {
	return s.reports[replica.Key{Stream: st.ID, Number: uint32(partition)}]
}

// in returns the reports of the streams, in their order.
func (s *survey) in(streams ...*catalog.Stream) (all []*report) {
	for _, st := range streams {
		for i := range st.Partitions {
			if r := s.of(st, i); r != nil {
				all = append(all, r)
			}
		}
	}
	return all
}

// complete reports whether all partitions of the streams have answered.
func (s *survey) complete(streams ...*catalog.Stream) bool {
	return !slices.ContainsFunc(streams, func(st *catalog.Stream) bool { return len(s.in(st)) < len(st.Partitions) })
}

// mayStillAnswer reports whether a partition of the stream has not answered, and can elect a leader without the nodes
// in down.
func (s *survey) mayStillAnswer(st *catalog.Stream, down []uint64) bool {
	for i, p := range st.Partitions {
		up := slices.DeleteFunc(slices.Clone(p.Nodes), func(id uint64) bool { return slices.Contains(down, id) })
		if s.of(st, i) == nil && 2*len(up) > len(p.Nodes) {
			return true
		}
	}
	return false
}

// addMove adds a move in the streams to c, with the offsets that the leaders have reported. The other partitions get
// start.
func (s *survey) addMove(c *definitions.Consumer, kind definitions.MoveKind, streams []*catalog.Stream,
	start wire.Start) error {
	m := definitions.Move{Kind: kind, Start: start, Offsets: make(map[uint64][]int64)}
	for _, st := range streams {
		for i := 0; i < len(st.Partitions) && !st.HoldsCopies(); i++ {
			offset := int64(definitions.Unresolved)
			switch r := s.of(st, i); {
			case r == nil: // the partition has not answered, and resolves start by itself
			case kind == definitions.Widen:
				// The new filters apply to the records that are published from now on.
				offset = int64(r.High)
			case r.Err != nil:
				return r.Err
			default:
				offset = int64(r.Offset)
			}
			m.Offsets[st.ID] = append(m.Offsets[st.ID], offset)
		}
	}
	if len(m.Offsets) > 0 {
		c.Moves = append(c.Moves, m)
	}
	return nil
}

// addMove adds a move in the streams to c without asking the leaders. Each partition resolves start by itself.
func addMove(c *definitions.Consumer, kind definitions.MoveKind, streams []*catalog.Stream, start wire.Start) {
	_ = new(survey).addMove(c, kind, streams, start) // only a report can have an error
}

// fixedStart converts a start that is relative to now, such as FromNext, to a fixed time, so that it means the same to
// a partition that resolves it later.
func (d *Definer) fixedStart(start wire.Start) wire.Start {
	if start.From == wire.FromFirst || start.From == wire.FromOffset {
		return start
	}
	start.Value = uint64(d.consumers.TimeOf(start))
	if start.From == wire.FromNext {
		start.From = wire.FromTime
	}
	return start
}
