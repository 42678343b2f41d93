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

// Run does the background work of the Definer, until the node stops. It imports the consumers that only partitions know
// (import.go), and calls Sweep periodically.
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
		d.lastUses = nil // the next leadership starts the times again, so nothing expires early
		return
	}
	ctx, cancel := context.WithTimeout(d.Ctx, env.RequestTimeout)
	defer cancel()
	if len(unsurveyed(state)) > 0 {
		d.warn(d.importCopies(ctx))
	}
	var expiring []*definitions.Consumer
	hasPending := make(map[uint64]bool) // the streams with moves or imports that they may not have applied
	for c := range state.Consumers.All {
		if c.Config.Expire != 0 {
			expiring = append(expiring, c)
		}
		for _, m := range c.Moves {
			for id := range m.Offsets {
				hasPending[id] = true
			}
		}
	}
	streams := filterStreams(state.Living(), func(st *catalog.Stream) bool {
		hasPending[st.ID] = hasPending[st.ID] || state.Consumers.Imported[st.ID] != nil
		return hasPending[st.ID] || len(expiring) > 0
	})
	s := d.survey(ctx, streams, question{Idle: len(expiring) > 0})
	unanswered := filterStreams(streams, func(st *catalog.Stream) bool { return !s.complete(st) })
	d.expire(ctx, state, d.expired(expiring, s, unanswered, now))

	// A stream whose leaders have all answered has applied all changes so far. The catalog can forget its moves.
	followed := make(map[uint64]uint64)
	for _, st := range streams {
		if hasPending[st.ID] && s.complete(st) {
			followed[st.ID] = state.Consumers.Last
		}
	}
	if len(followed) > 0 {
		d.warn(d.Catalog.ChangeConsumers(ctx, &definitions.Change{Followed: followed}))
	}
}

// expired returns the consumers that had no member for their Config.Expire, and updates d.lastUses. A change, a pause
// and a stream that did not answer each count as a use. asked is the time before the survey.
func (d *Definer) expired(expiring []*definitions.Consumer, s *survey,
	unanswered []*catalog.Stream, asked time.Time) (all []*definitions.Consumer) {
	used := make(map[uint64]lastUse, len(expiring))
	// Uses are dated after the survey, and the expiry is measured before it. A slow survey thus expires nothing early.
	answered := time.Now()
	for _, c := range expiring {
		last := d.lastUses[c.ID]
		idle, hadMember := s.idle[c.ID]
		unknown := slices.ContainsFunc(unanswered, func(st *catalog.Stream) bool { return c.Reads(st.ForConsumers()) })
		inUse := hadMember && idle == 0
		paused := c.PausedUntil > last.at.UnixMilli()
		changed := last.revision != c.Revision
		if inUse || paused || unknown || changed {
			used[c.ID] = lastUse{at: answered, revision: c.Revision}
			continue
		}
		if hadMember && answered.Add(-idle).After(last.at) {
			last.at = answered.Add(-idle)
		}
		used[c.ID] = last
		if asked.Sub(last.at) >= c.Config.Expire {
			all = append(all, c)
		}
	}
	d.lastUses = used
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
