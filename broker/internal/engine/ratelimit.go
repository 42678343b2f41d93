package engine

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/quota"
	"github.com/tidewire/tidewire/broker/latest"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

// admitRate holds a client's batch to the rate limit of its stream. The batches of all protocols pass here. Those of
// the node itself, such as dead letters, do not count, and restores and mirrors have no Producer.
//
// A batch above the rate is refused with a time to try again. So it waits in its client, and takes neither memory of
// the node nor the connection's room for other streams.
func (p *Producer) admitRate(st *cluster.Stream, b *wire.Batch, raw []byte) error {
	limit := p.engine.Catalog.State().RateLimit(st)
	if p.limited = limit != 0 && p.gate.caller != nil; !p.limited {
		return nil
	}
	if b.Large() && !p.Kafka { // it has waited in Expect, before its upload
		return nil
	}
	if st.KeepLatest > 0 && first(b.Iterate(raw), func(r *wire.Record) bool { return !latest.Deletes(r) }) < 0 {
		return nil // tombstones free space
	}
	return p.throttle(st, limit)
}

// throttle returns an error if the publishers of a stream have to wait. limit may be 0.
func (p *Producer) throttle(st *cluster.Stream, limit uint64) error {
	if limit == 0 {
		return nil
	}
	en := p.engine
	delay := en.rates.Delay(st.ID, limit, len(en.Catalog.State().Nodes), time.Now())
	if delay == 0 {
		return nil
	}
	if err := p.part.CheckLeads(); err != nil { // the client must not wait at the wrong node
		return err
	}
	p.CountUnstored(diagnose.Throttled, 1)
	return &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: delay,
		Stream: st.Name, Detail: wire.DetailRateLimit, Message: fmt.Sprintf(
			"stream %q is at its rate limit of %s/s: retry later, or run `tidewire why` to see who set it",
			st.Name, prose.Size(limit))}
}

// Throttled reports whether a batch was refused only for the rate limit of its stream.
func Throttled(err error) bool {
	told, is := errors.AsType[*wire.Error](err)
	return is && told.Detail == wire.DetailRateLimit
}

func (en *Engine) answerDemand(context.Context, struct{}) (quota.Demand, error) {
	return en.rates.Demand(), nil
}

// demands are the last answers of the other nodes, by their numbers.
type demands map[uint64]agedDemand

type agedDemand struct {
	quota.Demand
	missed int // rounds without an answer
}

// shareRates divides the rate limits of streams among the nodes, so that a hot partition can use all of one.
func (en *Engine) shareRates(last demands) {
	ctx, cancel := context.WithTimeout(en.Ctx, shareEvery)
	defer cancel()
	for node, d := range last {
		if last[node] = (agedDemand{d.Demand, d.missed + 1}); d.missed >= reportLasts {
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

// hasRates reports whether clients publish to a stream with a rate limit at this node.
func (en *Engine) hasRates(state *cluster.State) bool {
	return en.rates.Keep(func(id uint64) bool { return state.Streams[id] != nil && state.RateLimit(state.Streams[id]) != 0 }, time.Now())
}
