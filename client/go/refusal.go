package client

import (
	"bytes"
	"errors"
	"slices"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// maxDrops limits how often refused records are removed from one batch, each at the cost of a round trip. After that the
// whole batch fails, unless it has a record of Publish or the client is shared.
const maxDrops = 16

// dropRefusedLocked fails only the records that the error e is about, and keeps the rest of the batch to send it again:
// its records may come from different callers. b has index i in the queue. It returns false if the whole batch must fail.
func (p *producer) dropRefusedLocked(i int, b *batch, e *wire.Error) bool {
	hasBitmap := e.Records != "" // the node has marked the refused records, one bit for each
	if hasBitmap {
		p.rounds = 0 // the later batches need not wait
	}
	checkable := e.Code == wire.CodeDenied || wire.IsNeverDue(e)
	derivable := checkable && e.Value > 0 // the client can work out which records the error means
	aboutRecords := hasBitmap || derivable
	// A batch that may be stored must be resent unchanged, or the node could not recognize it as a duplicate.
	splittable := b.count != 1 && !b.allOrNone && !b.maybeStored
	if !splittable || !aboutRecords {
		return false
	}
	b.drops++
	// A verdict on a source holds only for the records that it names, so it must never fail the whole batch.
	if b.drops > maxDrops && len(b.waits) == 0 && p.c.shared == nil && !isSourceVerdict(e) {
		return false
	}
	b.buf = bytes.Clone(b.buf) // a change in place would alarm the race detector; see putHeader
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
		case hasBitmap:
			if n/8 < len(e.Records) && e.Records[n/8]>>(n%8)&1 != 0 {
				errs[n] = fromWire(e)
			}
		case e.Code == wire.CodeLimit:
			errs[n] = neverDue(&records[n], e)
		case e.Value <= uint64(len(records)) && needSamePermissions(&records[n], &records[e.Value-1]):
			// e.Value is the number of a denied record, counted from 1.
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

// failCallbacksLocked arranges that the callback of each refused record gets its error. To keep the order of callbacks,
// it chains each one after the callback of the nearest earlier record that stays in the batch.
func (p *producer) failCallbacksLocked(b *batch, errs []error) {
	var kept *completion
	for i, done := range b.calls {
		err := errs[done.index]
		switch {
		case err == nil:
			kept = &b.calls[i]
		case kept == nil:
			// No earlier record with a callback stays in the batch, so this callback need not wait for the batch.
			p.results = append(p.results, batchResult{err: err, calls: []completion{done}, number: b.number})
		default:
			before := kept.call
			kept.call = func(ack Ack, keptErr error) {
				before(ack, keptErr)
				done.call(Ack{}, err)
			}
		}
	}
}

// needSamePermissions reports whether two records need the same permissions.
func needSamePermissions(a, b *wire.Record) bool {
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

// neverDue returns an error if the record's delay is too long for the retention that the refusal e names. A record whose
// TTL ends before its delay is not in a shared batch; see delayMayBeRefused.
func neverDue(r *wire.Record, e *wire.Error) error {
	_, err := wire.CheckDelay(slices.Collect(r.Headers), time.Duration(e.Value)*time.Millisecond)
	if own, ok := errors.AsType[*wire.Error](err); ok {
		return fromWire(own)
	}
	return nil
}
