package client

import (
	"bytes"
	"errors"
	"slices"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// mostDrops bounds the round trips for a batch with many denied subjects. After them it fails as a whole, unless it has
// a record of Publish, or the client is shared.
const mostDrops = 16

// dropRefusedLocked fails only those records of a batch that a refusal is about, because they may come from different
// callers. The others are sent again. It returns false if the refusal is about the whole batch, which has index i.
func (p *producer) dropRefusedLocked(i int, b *batch, e *wire.Error) bool {
	named := e.Records != ""
	if named {
		p.rounds = 0 // the later batches need not wait
	}
	checkable := e.Code == wire.CodeDenied || wire.IsNeverDue(e)
	implied := checkable && e.Value > 0 // the client can tell which records the error means
	aboutRecords := named || implied
	splittable := b.count != 1 && !b.whole && !b.maybeStored
	if !splittable || !aboutRecords {
		return false
	}
	b.drops++
	if b.drops > mostDrops && len(b.waits) == 0 && p.c.shared == nil {
		return false
	}
	b.buf = bytes.Clone(b.buf) // see putHeader
	encoded, raw := b.decode()
	records := make([]wire.Record, b.count)
	it := encoded.Iterate(raw)
	for n := range records {
		if !it.Next(&records[n]) {
			break
		}
	}
	errs := make([]error, len(records))
	for n := range records {
		switch {
		case named:
			if n/8 < len(e.Records) && e.Records[n/8]>>(n%8)&1 != 0 {
				errs[n] = fromWire(e)
			}
		case e.Code == wire.CodeLimit:
			errs[n] = neverDue(&records[n], e)
		case e.Value <= uint64(len(records)) && sameRights(&records[n], &records[e.Value-1]):
			errs[n] = &Error{Code: e.Code, Message: e.Message, About: e.About}
		}
	}
	p.failCallbacksLocked(b, errs)
	removed := b.remove(func(n uint32, done completion) bool {
		if errs[n] != nil {
			p.fail(completion{wait: done.wait}, 0, errs[n])
		}
		return errs[n] != nil
	})
	if p.c.cfg.idempotent {
		p.shiftSequencesLocked(i+1, removed)
	}
	b.resend = b.count > 0
	if !b.resend {
		p.resolveLocked(b, Ack{}, nil)
	}
	if removed > 0 {
		p.rounds = 0 // there is no reason to slow down
	}
	p.removeFinishedLocked()
	return removed > 0
}

// failCallbacksLocked gives each refused record's callback its error, after the callback before it.
func (p *producer) failCallbacksLocked(b *batch, errs []error) {
	var kept *completion
	for i, done := range b.calls {
		switch err := errs[done.index]; {
		case err == nil:
			kept = &b.calls[i]
		case kept == nil:
			p.results = append(p.results, batchResult{err: err, calls: []completion{done}, number: b.number})
		default:
			before := kept.call
			kept.call = func(ack Ack, its error) {
				before(ack, its)
				done.call(Ack{}, err)
			}
		}
	}
}

// sameRights reports whether two records need the same permissions.
func sameRights(a, b *wire.Record) bool {
	rollups := func(r *wire.Record) (all []string) {
		for h := range r.Headers {
			if string(h.Name) == "Nats-Rollup" {
				all = append(all, string(h.Value))
			}
		}
		return all
	}
	return bytes.Equal(a.Subject, b.Subject) && (len(a.Key) > 0) == (len(b.Key) > 0) && slices.Equal(rollups(a), rollups(b))
}

// neverDue returns an error if a record's delay is too long for the retention that a refusal names. A record that would
// expire first has a batch of its own; see checkDelayLocked.
func neverDue(r *wire.Record, e *wire.Error) error {
	_, err := wire.CheckDelay(slices.Collect(r.Headers), time.Duration(e.Value)*time.Millisecond)
	if own, ok := errors.AsType[*wire.Error](err); ok {
		return fromWire(own)
	}
	return nil
}
