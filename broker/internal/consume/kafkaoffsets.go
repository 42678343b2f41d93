package consume

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/pacing/atleader"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// Kafka clients fetch records from partitions directly, and are not members there. Any node fetches, commits and
// removes their offsets for them, by asking the leaders (kafkacommit.go). A Kafka offset is the floor of a consumer
// group that reads the whole stream.

// Offset is the committed offset of a consumer in one partition, and the result of a request for it.
type Offset struct {
	Stream    *catalog.Stream
	Partition uint32
	Next      uint64 // the first unprocessed offset; a client may commit one that the log does not have
	Metadata  string

	Found   bool   // the partition had the consumer before the call
	Changed string // what the audit log must say of a commit; mostly nothing
	Err     error  // a *wire.Error with CodeConsumerExists says that other clients use the consumer
}

// FetchOffsets fills in the committed offsets of a consumer, from the leaders. A partition whose leader does not
// confirm its offset gets an Err.
func (cs *Consumers) FetchOffsets(ctx context.Context, name string, offsets []*Offset, who Applicant) {
	cs.atLeaders(ctx, offsetsRequest{Name: name, Action: fetchOffset}, Generation{}, offsets, who, nil)
}

// RemoveOffsets removes a consumer from partitions. A consumer of the catalog can only leave a stream as a whole. If
// only some partitions of a stream are removed, it starts again at their first record.
func (cs *Consumers) RemoveOffsets(ctx context.Context, name string, g Generation, offsets []*Offset, who Applicant) {
	cs.atLeaders(ctx, offsetsRequest{Name: name, Action: removeOffset}, g, offsets, who, nil)
	removed := make(map[uint64]map[uint32]bool) // partitions, by stream
	for _, o := range offsets {
		if o.Err != nil || !o.Found {
			continue
		}
		if removed[o.Stream.ID] == nil {
			removed[o.Stream.ID] = make(map[uint32]bool)
		}
		removed[o.Stream.ID][o.Partition] = true
		if len(removed[o.Stream.ID]) == len(o.Stream.Partitions) {
			o.Err = cs.Definer.Leave(ctx, name, o.Stream)
		}
	}
}

// CommitOffsets stores offsets, and returns when each is stored or has an Err. Before it creates the consumer in any
// partition, it calls reserve, once.
func (cs *Consumers) CommitOffsets(ctx context.Context, name string, g Generation, offsets []*Offset,
	who Applicant, reserve func(context.Context) error) {
	decided := make(map[uint64]error) // by stream
	reserved := false
	var reserveErr error
	mayCreate := func(ctx context.Context, st *catalog.Stream) error {
		err, known := decided[st.ID]
		if !known {
			err = cs.mayCommitNew(ctx, name, st, who)
			decided[st.ID] = err
		}
		if err != nil {
			return err
		}
		if !reserved {
			reserved = true
			reserveErr = reserve(ctx)
		}
		return reserveErr
	}
	cs.atLeaders(ctx, offsetsRequest{Name: name, Action: commitOffset}, g, offsets, who, mayCreate)
}

// mayCommitNew returns an error if a consumer of another stream holds the name in st, and the client must not commit
// for it.
func (cs *Consumers) mayCommitNew(ctx context.Context, name string, st *catalog.Stream, who Applicant) error {
	q := &wire.Consume{
		Consumer: name,
		Config:   wire.ConsumerConfig{Kind: wire.KindPositions, Filters: st.AllSubjects()},
		Start:    wire.Start{From: wire.FromFirst},
	}
	found, err := cs.Definer.Holders(ctx, st, q, who)
	for i := 0; i < len(found) && err == nil; i++ {
		err = scope.Authorize(who.May, name, ScopeOf(&found[i]), nil)
		if err == nil && found[i].Kind != wire.KindPositions {
			err = errTaken(name)
		}
	}
	return err
}

// openOffset is an Offset that has no final answer yet.
type openOffset struct {
	*Offset
	authorizedFor *scope.Consumer // the scope that the client may use; nil: it may create the consumer
	ticket        uint64          // from the leader's last answer; see kafkafence.go
}

// atLeaders sends r to the leaders of the offsets, and retries during an election. It first authorizes the client for a
// consumer that reads the whole stream. If a leader has another consumer or none, it authorizes the client for that,
// and asks again. mayCreate decides whether a new consumer may be created.
func (cs *Consumers) atLeaders(ctx context.Context, r offsetsRequest, g Generation, offsets []*Offset,
	who Applicant, mayCreate func(context.Context, *catalog.Stream) error) {
	ctx, cancel := context.WithTimeout(ctx, replica.ConfirmTime)
	defer cancel()
	r.Fence = g.Fence
	r.Number = g.Number
	r.Alone = g.Alone
	if state := cs.Catalog.State(); state.Consumers.Named(r.Name) != nil {
		r.Stamp = StampOf(state)
	}
	nameErr := wire.ValidConsumerName(r.Name)
	var open []*openOffset
	for _, o := range offsets {
		wholeStream := &scope.Consumer{Reads: o.Stream.AllSubjects()}
		o.Err = scope.Authorize(who.May, r.Name, nil, wholeStream)
		if o.Err != nil {
			continue
		}
		o.Err = nameErr
		if len(o.Metadata) > maxMetadataBytes {
			o.Err = &wire.Error{Code: wire.CodeTooLarge, Value: maxMetadataBytes, Message: fmt.Sprintf(
				"The metadata of this commit has %d bytes, limit %d.", len(o.Metadata), maxMetadataBytes)}
		}
		if o.Err == nil {
			open = append(open, &openOffset{Offset: o, authorizedFor: wholeStream})
		}
	}
	round := func() (again bool) {
		answers := cs.askLeaders(ctx, r, open)
		open = slices.DeleteFunc(open, func(o *openOffset) bool { return o.resolve(ctx, &r, answers[o], who, mayCreate) })
		open = g.confirm(ctx, open, answers)
		return len(open) > 0
	}
	// A new consumer or generation always needs a second round, so Retry makes that without a pause.
	if round() && ctx.Err() == nil {
		// Each offset has its own error.
		_ = atleader.Retry(ctx, func() (bool, error) { return round(), raft.ErrNotLeader })
	}
}

// resolve applies the answer of a leader to o, and reports whether it is final. Otherwise o.Err is retriable.
func (o *openOffset) resolve(ctx context.Context, r *offsetsRequest, a *offsetAnswer,
	who Applicant, mayCreate func(context.Context, *catalog.Stream) error) (final bool) {
	o.Found = a.Has != nil
	if o.Found {
		has := *a.Has
		if r.Action == fetchOffset {
			has = has.ToLook() // a fetch needs fewer permissions than a change
		}
		o.Err = scope.Authorize(who.May, r.Name, &has, nil)
		if o.Err != nil {
			return true
		}
	}
	switch {
	case a.Err != nil:
		o.Err = a.Err
		return a.Err.Bits&wire.ErrorRetriable == 0
	case a.Done:
		o.Err = nil
		o.Changed = a.Changed
		if r.Action == fetchOffset {
			o.Next = a.Offset
			o.Metadata = string(a.Metadata)
		}
		return true
	case !o.Found:
		// The consumer does not exist here, so the client must be allowed to create it.
		o.Err = mayCreate(ctx, o.Stream)
		if o.Err != nil {
			return true
		}
	}
	// The leader wants another round: for the scope that it has reported, or with a confirmed ticket. The error is
	// returned only if the time runs out first.
	o.authorizedFor = a.Has
	o.Err = errFilterChanged(r.Name)
	return false
}

// askLeaders sends one request to each node that leads some of the partitions. It returns an answer for each partition.
func (cs *Consumers) askLeaders(ctx context.Context, r offsetsRequest, open []*openOffset) map[*openOffset]*offsetAnswer {
	led := cs.byLeader(ctx, open)
	answers := make(map[*openOffset]*offsetAnswer, len(open))
	ask := func(ctx context.Context, to raft.ServerID) (reply []offsetAnswer, err error) {
		if to == "" {
			return nil, raft.ErrNotLeader
		}
		request := r
		for _, o := range led[to] {
			q := offsetRequest{Stream: o.Stream.ID, Partition: o.Partition, Ticket: o.ticket}
			if r.Action != fetchOffset {
				q.Offset = o.Next
				q.Metadata = []byte(o.Metadata)
				q.Reads = o.Stream.AllSubjects()
				q.Judged = o.authorizedFor
			}
			request.Parts = append(request.Parts, q)
		}
		if to == cs.Self {
			return cs.offsetsHere(ctx, request)
		}
		current := func(ctx context.Context) raft.ServerID {
			return atleader.Successor(to, cs.replicas.Leaders(ctx, keysOf(led[to])...))
		}
		err = atleader.Await(ctx, to, atleader.NotTaken, current, func(ctx context.Context) error {
			return cs.peers.Ask(ctx, to, peer.AskOffsets, request, &reply)
		})
		return reply, err
	}
	for got := range peer.AskEach(ctx, cs.peers, slices.Collect(maps.Keys(led)), ask) {
		for i, o := range led[got.From] {
			// A missing answer, or one from a node that does not know the partition yet, counts as "no leader" and is
			// retried.
			a := &offsetAnswer{Err: ErrNoLeader(o.Stream, o.Partition)}
			if st := cs.Catalog.State().Streams[o.Stream.ID]; st == nil || st.Deleted != 0 {
				a.Err = cs.WireError(catalog.UnknownStream(o.Stream.Name, "was deleted"))
			} else if got.Err == nil && i < len(got.Reply) && !got.Reply[i].lacksPartition() {
				a = &got.Reply[i]
			}
			answers[o] = a
		}
	}
	return answers
}

// byLeader groups offsets by the leaders of their partitions. "" has those without a known leader.
func (cs *Consumers) byLeader(ctx context.Context, open []*openOffset) map[raft.ServerID][]*openOffset {
	keys := keysOf(open)
	leaders := cs.replicas.Leaders(ctx, keys...)
	led := make(map[raft.ServerID][]*openOffset)
	for i, o := range open {
		led[leaders[keys[i]]] = append(led[leaders[keys[i]]], o)
	}
	return led
}

func keysOf(open []*openOffset) []replica.Key {
	keys := make([]replica.Key, len(open))
	for i, o := range open {
		keys[i] = replica.Key{Stream: o.Stream.ID, Number: o.Partition}
	}
	return keys
}

// ErrNoLeader returns the retriable error for a partition whose offsets are not known.
func ErrNoLeader(st *catalog.Stream, partition uint32) *wire.Error {
	about := wire.About{Stream: st.Name, Partition: partition, HasPartition: true, Detail: wire.DetailNoLeader}
	return &wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable, About: about, Message: fmt.Sprintf(
		"no leader of stream %q partition %d answers, so the offsets there are not known: `tidewire why` shows an administrator the cause",
		st.Name, partition)}
}
