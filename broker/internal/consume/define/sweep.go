package define

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/raft"
)

// lastUse is when the leader of the catalog last had to assume that a consumer was in use.
type lastUse struct {
	at       time.Time
	revision uint64
}

// Run imports copies, and sweeps while this node leads the catalog, until the node stops.
func (d *Definer) Run() {
	next := time.Now()
	for {
		select {
		case <-d.consumers.Strays:
			d.importStrays()
		case <-time.After(time.Until(next)):
			d.Sweep(time.Now())
			next = time.Now().Add(d.Config().KeepInterval)
		case <-d.Ctx.Done():
			return
		}
	}
}

// Sweep cleans up the catalog: it deletes expired consumers, and the moves (such as seeks) that all partitions have
// applied. It does nothing unless this node leads the catalog.
func (d *Definer) Sweep(now time.Time) {
	d.sweeping.Lock()
	defer d.sweeping.Unlock()
	state := d.Catalog.State()
	if !d.Catalog.Leads() {
		d.used = nil
		return
	}
	ctx, cancel := context.WithTimeout(d.Ctx, env.RequestTimeout)
	defer cancel()
	if len(unsurveyed(state)) > 0 {
		d.warn(d.importCopies(ctx))
	}
	var expiring []*definitions.Consumer
	open := make(map[uint64]bool) // the streams with moves or imports
	for c := range state.Consumers.All {
		if c.Config.Expire != 0 {
			expiring = append(expiring, c)
		}
		for _, m := range c.Moves {
			for id := range m.Offsets {
				open[id] = true
			}
		}
	}
	streams := filterStreams(state.Living(), func(st *catalog.Stream) bool {
		open[st.ID] = open[st.ID] || state.Consumers.Imported[st.ID] != nil
		return open[st.ID] || len(expiring) > 0
	})
	s := d.survey(ctx, streams, question{Idle: len(expiring) > 0})
	silent := filterStreams(streams, func(st *catalog.Stream) bool { return !s.complete(st) })
	d.expire(ctx, state, d.expired(expiring, s, silent, now))

	followed := make(map[uint64]uint64)
	for _, st := range streams {
		if open[st.ID] && s.complete(st) {
			followed[st.ID] = state.Consumers.Last
		}
	}
	if len(followed) > 0 {
		d.warn(d.Catalog.ChangeConsumers(ctx, &definitions.Change{Followed: followed}))
	}
}

// expired returns the consumers that had no member for their Config.Expire, and updates d.used. A change, a pause and a
// stream that did not answer (silent) each count as a use. asked is the time before the survey.
func (d *Definer) expired(expiring []*definitions.Consumer, s *survey,
	silent []*catalog.Stream, asked time.Time) (all []*definitions.Consumer) {
	used := make(map[uint64]lastUse, len(expiring))
	answered := time.Now()
	for _, c := range expiring {
		last := d.used[c.ID]
		idle, had := s.idle[c.ID]
		unknown := slices.ContainsFunc(silent, func(st *catalog.Stream) bool { return c.Reads(st.ForConsumers()) })
		inUse := had && idle == 0
		paused := c.PausedUntil > last.at.UnixMilli()
		changed := last.revision != c.Revision
		if inUse || paused || unknown || changed {
			used[c.ID] = lastUse{at: answered, revision: c.Revision}
			continue
		}
		if had && answered.Add(-idle).After(last.at) {
			last.at = answered.Add(-idle)
		}
		used[c.ID] = last
		if asked.Sub(last.at) >= c.Config.Expire {
			all = append(all, c)
		}
	}
	d.used = used
	return all
}

// editsAtOnce is how many names one command of a sweep or an import changes.
const editsAtOnce = 256

// expire deletes the expired consumers from the catalog.
func (d *Definer) expire(ctx context.Context, state *catalog.State, expired []*definitions.Consumer) {
	ids := make(map[string][]uint64)
	for _, c := range expired {
		ids[c.Name] = append(ids[c.Name], c.ID)
	}
	for names := range slices.Chunk(slices.Sorted(maps.Keys(ids)), editsAtOnce) {
		c := definitions.Change{Expires: true}
		for _, name := range names {
			e := state.Consumers.Edit(name)
			e.Delete = ids[name]
			c.Edits = append(c.Edits, withHeirs(state, e))
		}
		err := d.Catalog.ChangeConsumers(ctx, &c)
		d.warn(err)
		if err == nil {
			d.Log.Info("consumers have expired, and their offsets are deleted", zap.Strings("consumers", names))
		}
	}
}

// warn logs the error of background work, which is retried later. Elections and conflicts are expected, and not logged.
func (d *Definer) warn(err error) {
	expected := errors.Is(err, definitions.ErrConflict) || errors.Is(err, raft.ErrNotLeader) ||
		errors.Is(err, raft.ErrUnknownOutcome)
	if err != nil && !expected && d.Ctx.Err() == nil {
		d.Log.Warn("the catalog has not stored a change of consumers, and the node tries again", zap.Error(err))
	}
}
