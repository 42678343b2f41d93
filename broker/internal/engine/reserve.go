package engine

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
)

// Meter returns the meter that enforces the client's quotas.
func (c *Caller) Meter() *quota.Meter { return c.engine.Usage.Meter(c.id.Principal()) }

// Reserve returns an error unless the client's quotas have room for a stream or a consumer with this name. The caller
// calls release once it has created that, or has failed to. Until then, other clients of the quota wait at this node,
// and other nodes count the name. So no race takes a quota past its limit.
//
// A quota.Tab is this node's account of one quota. Its Turn is a lock, and its Making shows the reserved name to other
// nodes.
func (c *Caller) Reserve(ctx context.Context, l auth.Limit, name string) (release func(), err error) {
	var held []*quota.Tab
	release = func() {
		for _, t := range held {
			t.Making.Store(nil)
			<-t.Turn
		}
	}
	for _, t := range c.Meter().Tabs() {
		if t.Terms().Limits[l] == 0 {
			continue
		}
		select {
		case t.Turn <- struct{}{}:
			held = append(held, t)
			err = c.engine.reserve(ctx, t, quota.Making{Limit: l, Name: name})
		case <-ctx.Done():
			err = ctx.Err()
		}
		if err != nil {
			release()
			return nil, err
		}
	}
	return release, nil
}

// reserve reserves room in one quota. The caller holds t.Turn. If nodes race for the last room, each backs off for a
// moment. The node with the lowest name to create retries first, and the others wait long enough for its attempt.
func (en *Engine) reserve(ctx context.Context, t *quota.Tab, wanted quota.Making) error {
	pauses := backoff.Pauses{First: 10 * time.Millisecond, Limit: time.Second}
	for {
		began := time.Now()
		// Each node announces its name before it asks the others. So of two racing nodes, at least one sees the other.
		t.Making.Store(&wanted)
		reports := en.askUsage(ctx, usageRequest{Who: t.Who, Names: true}, peer.StatusTime)
		// Read the catalog after the reports, because a name is in the catalog before it leaves Making.
		if err := en.Catalog.Confirm(ctx); err != nil {
			return err
		}
		names := en.countedNames(t, wanted.Limit, reports)
		limit := t.Terms().Limits[wanted.Limit]
		if limit == 0 || slices.Contains(names, wanted.Name) {
			// The limit was lifted, or the name counts already and needs no more room.
			return nil
		}
		if uint64(len(names)) >= limit {
			return t.Refuse(wanted.Limit, uint64(len(names)))
		}
		// Add the names that nodes are creating right now, including ours.
		wait := rand.N(pauses.Next())
		for _, report := range reports {
			m := report[t.Who].Making
			if m != nil && m.Limit == wanted.Limit && !slices.Contains(names, m.Name) {
				names = append(names, m.Name)
				if m.Name < wanted.Name {
					wait += 2 * time.Since(began)
				}
			}
		}
		if uint64(len(names)) <= limit {
			return nil
		}
		// The racing names do not all fit. Withdraw this one for a while, so that another node can succeed.
		t.Making.Store(nil)
		if !backoff.Sleep(ctx, wait) {
			return ctx.Err()
		}
	}
}

// withStreamQuota calls add if the client's quotas have room for a stream with this name.
func (c *Caller) withStreamQuota(ctx context.Context, name string, add func() (*catalog.Stream, error)) (*catalog.Stream, error) {
	release, err := c.Reserve(ctx, auth.Streams, name)
	if err != nil {
		return nil, err
	}
	defer release()
	return add()
}
