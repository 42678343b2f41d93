package engine

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica/latest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

// rateState is what a Producer remembers about the rate limit of its stream between Admit and Append.
type rateState struct {
	limit    uint64 // bytes a second, at the last Admit; 0: that batch does not count
	enforced bool   // that batch is refused above the limit; otherwise it is only counted
	prepaid  int    // bytes that PayLarge has charged for a batch that has yet to arrive
}

// admitRate checks a client's batch against the rate limit of its stream. The batches of all protocols pass here, and
// then payRate. Those of the node itself, such as dead letters, do not count, and restores and mirrors have no
// Producer.
//
// A batch above the rate is refused with a time to try again. So it waits in its client, and takes neither memory of
// the node nor the connection's room for other streams.
func (p *Producer) admitRate(st *catalog.Stream, b *wire.Batch, raw []byte) error {
	r := &p.rate
	r.limit = p.engine.Catalog.State().RateLimit(st)
	r.enforced = false
	prepaid := b.Large() && r.prepaid > 0
	if p.gate.caller == nil || prepaid {
		// The node's own batches are free, and PayLarge has charged this large batch already.
		r.limit = 0
	}
	if r.limit == 0 {
		return nil
	}
	hasValue := func(r *wire.Record) bool { return !latest.Deletes(r) }
	if st.KeepLatest > 0 && indexOfFirst(b.Iterate(raw), hasValue) < 0 {
		return nil // a batch of only tombstones never waits, because they free space
	}
	r.enforced = true
	return p.throttle(st, r.limit, 0) // 0 bytes: only check; payRate charges
}

// payRate charges the batches that Admit has accepted. It refuses them if others have used up the rate since.
func (p *Producer) payRate(st *catalog.Stream, bytes int) error {
	if p.rate.enforced {
		return p.throttle(st, p.rate.limit, bytes)
	}
	p.chargeRate(bytes)
	return nil
}

// chargeRate counts bytes of admitted batches without checking the limit. A negative number refunds them.
func (p *Producer) chargeRate(bytes int) {
	if p.rate.limit != 0 {
		p.engine.rates.Charge(p.part.Stream().ID, bytes, time.Now())
	}
}

// PayLarge charges a large batch before its upload, unless it has to wait. Otherwise any number of uploads could begin
// at once. A client that may not publish to the stream is not charged, because it could hold up the others that way.
func (p *Producer) PayLarge(bytes int) error {
	st := p.engine.LatestOf(p.part)
	limit := p.engine.Catalog.State().RateLimit(st)
	if limit == 0 || !p.engine.guard.PublishesTo(&p.gate.caller.id, st) {
		return nil
	}
	err := p.throttle(st, limit, bytes)
	if err == nil {
		p.rate.prepaid = bytes
	}
	return err
}

// RefundLarge undoes PayLarge, unless the log has taken the batch.
func (p *Producer) RefundLarge() {
	if p.rate.prepaid > 0 {
		p.engine.rates.Charge(p.part.Stream().ID, -p.rate.prepaid, time.Now())
		p.rate.prepaid = 0
	}
}

// throttle returns an error if the publishers of a stream have to wait, and otherwise charges the bytes. A limit of 0
// means none.
func (p *Producer) throttle(st *catalog.Stream, limit uint64, bytes int) error {
	if limit == 0 {
		return nil
	}
	en := p.engine
	delay := en.rates.Take(st.ID, limit, len(en.Catalog.State().Nodes), bytes, time.Now())
	if delay == 0 {
		return nil
	}
	if err := p.part.CheckLeads(); err != nil { // the client must not wait at the wrong node
		return err
	}
	p.CountUnstored(diagnose.Throttled, 1)
	return &wire.Error{
		Code:       wire.CodeOverloaded,
		Bits:       wire.ErrorRetriable,
		RetryAfter: delay,
		Stream:     st.Name,
		Detail:     wire.DetailRateLimit,
		Message: fmt.Sprintf(
			"stream %q is at its rate limit of %s/s: retry later, or run `tidewire why` to see who set it",
			st.Name, prose.Size(limit)),
	}
}

// Throttled reports whether a batch was refused only for the rate limit of its stream.
func Throttled(err error) bool {
	wireErr, ok := errors.AsType[*wire.Error](err)
	return ok && wireErr.Detail == wire.DetailRateLimit
}

// answerDemand tells another node how fast the publishers here want to publish to streams with a rate limit.
func (en *Engine) answerDemand(context.Context, struct{}) (quota.Demand, error) {
	return en.rates.Demand(), nil
}

// demands are the last answers of the other nodes, by their numbers.
type demands map[uint64]agedDemand

type agedDemand struct {
	quota.Demand
	missed int // rounds without an answer
}

// shareRates divides the rate limits of streams among the nodes by their demand, so that one hot partition can use the
// whole limit.
func (en *Engine) shareRates(last demands) {
	ctx, cancel := context.WithTimeout(en.Ctx, shareEvery)
	defer cancel()
	// A node that does not answer keeps its last demand for a few rounds, so that one lost answer shifts no shares.
	for node, d := range last {
		last[node] = agedDemand{Demand: d.Demand, missed: d.missed + 1}
		if d.missed >= reportLasts {
			delete(last, node)
		}
	}
	for a := range peer.AskAll[quota.Demand](ctx, en.peers, en.peers.LinkedServers(), peer.AskDemand, struct{}{}) {
		if a.Err == nil && a.Node != en.Identity.Node {
			last[a.Node] = agedDemand{Demand: a.Reply}
		}
	}
	var others []quota.Demand
	for _, d := range last {
		others = append(others, d.Demand)
	}
	en.rates.Share(others, time.Now())
}

// hasRates reports whether clients publish to a stream with a rate limit at this node. It drops the shares that are not
// needed any more.
func (en *Engine) hasRates(state *catalog.State) bool {
	limited := func(id uint64) bool { return state.Streams[id] != nil && state.RateLimit(state.Streams[id]) != 0 }
	return en.rates.Keep(limited, time.Now())
}
