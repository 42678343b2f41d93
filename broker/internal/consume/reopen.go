package consume

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/internal/record/offsets"
)

// The redrive of a dead letter reopens the letter's record in its queue, so that no other consumer gets it again. The
// headers of the letter name the record, but they prove nothing: a client may have published the letter, and a stream
// that was created again or restored has other records at these offsets. So the leader of that partition compares the
// record with the letter. A letter without such a record is an orphan.

// reopenRequest asks the leader of a partition to reopen the records of dead letters.
type reopenRequest struct {
	Stream    uint64
	Partition uint32
	Consumer  string
	Filters   []string   // of the queue, as the client was authorized for them
	Records   []original // by ascending offset
	Check     bool       // only find them
}

// original is the record that a dead letter claims to be a copy of.
type original struct {
	Offset uint64
	Digest []byte
}

// digestOf returns a hash of what a dead letter has in common with its record.
func digestOf(subject, key, value []byte, time int64) []byte {
	h := sha256.New()
	head := binary.AppendVarint(nil, time)
	head = binary.AppendUvarint(head, uint64(len(subject)))
	head = binary.AppendUvarint(head, uint64(len(key)))
	for _, part := range [][]byte{head, subject, key, value} {
		h.Write(part)
	}
	return h.Sum(nil)
}

// reopenOriginals reopens the records of the wanted letters, and sets letter.reopens for those that have one. With
// r.Check, it only finds them. After an error, some letters may have been reopened.
func (cs *Consumers) reopenOriginals(ctx context.Context, r *api.Redrive, letters []letter) error {
	state := cs.Catalog.State()
	var order []replica.Key
	byOrigin := make(map[replica.Key][]*letter)
	for i := range letters {
		l := &letters[i]
		st := state.Streams[r.Origins[l.Stream]]
		if !l.wanted || st == nil || int(l.Partition) >= len(st.Partitions) {
			continue
		}
		at := replica.Key{Stream: st.ID, Number: l.Partition}
		if byOrigin[at] == nil {
			order = append(order, at)
		}
		byOrigin[at] = append(byOrigin[at], l)
	}
	for _, at := range order {
		some := byOrigin[at]
		slices.SortStableFunc(some, func(a, b *letter) int { return cmp.Compare(a.Offset, b.Offset) })
		request := reopenRequest{Stream: at.Stream, Partition: at.Number, Consumer: r.Consumer, Filters: r.Filters, Check: r.Check}
		for _, l := range some {
			request.Records = append(request.Records, original{Offset: l.Offset, Digest: l.digest})
		}
		found, err := askLeader[[]bool](ctx, cs, at, !r.Check, peer.AskReopen, request)
		if err != nil {
			return err
		}
		for i := range min(len(found), len(some)) {
			some[i].reopens = found[i]
		}
	}
	return nil
}

// reopenHere serves a reopenRequest. The answer says for each record whether the queue has it.
func (cs *Consumers) reopenHere(ctx context.Context, r reopenRequest) (leaderAnswer[[]bool], error) {
	p, err := cs.confirmedLeader(ctx, replica.Key{Stream: r.Stream, Number: r.Partition})
	if err != nil {
		return leaderAnswer[[]bool]{}, err
	}
	found, err := p.reopen(ctx, &r)
	return answerOf(cs, found, err)
}

func (p *Partition) reopen(ctx context.Context, r *reopenRequest) (found []bool, err error) {
	if err := p.AwaitCatalog(ctx, r.Consumer); err != nil {
		return nil, err
	}
	found = make([]bool, len(r.Records))
	p.mu.Lock()
	c, err := p.queueLocked(r.Consumer, r.Filters)
	var filters []string
	if c != nil {
		filters = c.Config.Filters
	}
	p.mu.Unlock()
	if c == nil {
		return found, err
	}
	var named offsets.Set
	for _, o := range r.Records {
		named.Append(offsets.Range{Start: o.Offset, End: o.Offset + 1})
	}
	var toRead, records []consumers.Range
	for _, one := range named {
		toRead = append(toRead, consumers.Range(one))
	}
	i := 0
	err = p.readRanges(ctx, toRead, func(rec *replica.Record) bool {
		digest := digestOf(rec.Subject, rec.Key, rec.Value, rec.Time)
		for ; i < len(r.Records) && r.Records[i].Offset <= rec.Offset; i++ {
			o := r.Records[i]
			found[i] = o.Offset == rec.Offset && slices.Equal(o.Digest, digest) && env.Matches(filters, rec.Subject)
			if found[i] {
				records = append(records, consumers.Range{Start: o.Offset, End: o.Offset + 1})
			}
		}
		return true
	})
	if err != nil || r.Check || len(records) == 0 {
		return found, err
	}
	if err := p.part.Stream().RefusesConsumers(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	for pauses := (backoff.Pauses{First: time.Millisecond, Limit: peer.StatusTime / 8}); ; {
		reopened, err := p.reopenRecords(r.Consumer, records)
		if reopened || err != nil {
			return found, err
		}
		if !pauses.Sleep(ctx) {
			return nil, ErrUndecided("queue %q is still storing a dead letter, or has just been removed: repeat the redrive",
				r.Consumer)
		}
	}
}

// reopenRecords reopens single records of a queue. It does nothing while the queue has published the letter of one of
// them, and has not marked the record as done: that would undo the redrive.
func (p *Partition) reopenRecords(name string, records []consumers.Range) (reopened bool, err error) {
	defer p.Claim(name)()
	err = p.editJobs(name, func(c *consumers.Consumer, out *consumers.Commands) {
		reopened = !slices.ContainsFunc(records, func(r consumers.Range) bool { return c.Rejected(r.Start) })
		if reopened {
			out.Reopen(c.ID, records)
		}
	})
	return reopened, err
}
