package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file drives package legacy: it changes a consumer of which each partition has its own copy.

// updateCopies is UpdateConsumer.
func (s *Server) updateCopies(ctx context.Context, all Consumers, q *wire.Consume, found []api.ConsumerState, newFilters bool) (err error) {
	if found, err = s.complete(ctx, found); err != nil { // a partition that lacks the consumer has no settings to keep
		return err
	}
	streams := streamsWith(found)
	if newFilters {
		streams, err = s.streamsAfter(ctx, all, q, streams)
	}
	if err == nil {
		err = s.node.DeclareConsumer(ctx, streams, q, scope.ToUpdate)
	}
	unmatched := slices.DeleteFunc(found, func(c api.ConsumerState) bool { return hasStream(streams, c.Stream) })
	if err == nil && len(unmatched) > 0 {
		_, err = changeAll(ctx, all, api.ConsumerChange{Name: q.Consumer, Remove: true}, unmatched)
	}
	return err
}

// pauseCopies is setPause. A member that joins another stream meanwhile copies the
// old value there. A second pass, over all streams that the filters match, waits for such joins and corrects them.
func (s *Server) pauseCopies(ctx context.Context, all Consumers, found []api.ConsumerState, until int64) (err error) {
	if until != 0 {
		if _, err := changeAll(ctx, all, api.ConsumerChange{Name: found[0].Name, PauseUntil: &until, Check: true}, found); err != nil {
			return err
		}
		if found, err = s.complete(ctx, found); err != nil { // a join would create the missing parts without the pause
			return err
		}
	}
	change := api.ConsumerChange{Name: found[0].Name, PauseUntil: &until}
	if _, err := changeAll(ctx, all, change, found); err != nil {
		return err
	}
	partitions := 0
	for _, st := range s.node.State().Living() {
		if scope.Reaches(found[0].Config.Filters, st) {
			change.Streams = append(change.Streams, st.ID)
			partitions += len(st.Partitions)
		}
	}
	if partitions == len(found) {
		return nil
	}
	_, err = changeAll(ctx, all, change, found)
	return err
}

// streamsAfter returns the streams of a consumer with new filters. Those that have it come first, because the others
// inherit its settings from them.
func (s *Server) streamsAfter(ctx context.Context, all Consumers, q *wire.Consume, before []*catalog.Stream) ([]*catalog.Stream, error) {
	matched, err := s.streamsFor(ctx, q)
	if err != nil {
		return nil, err
	}
	kept := slices.DeleteFunc(before, func(st *catalog.Stream) bool { return !hasStream(matched, st) })
	if len(kept) == 0 {
		return nil, errOtherStreams
	}
	added := slices.DeleteFunc(matched, func(st *catalog.Stream) bool { return hasStream(kept, st) })
	others, silent := all.Consumers(ctx, q.Consumer)
	if i := slices.IndexFunc(others, func(c api.ConsumerState) bool { return hasStream(added, c.Stream) }); i >= 0 {
		return nil, definitions.ErrCollision(q.Consumer, others[i].Stream.Name)
	}
	return append(kept, added...), s.allAnswer(ctx, &named{states: []api.ConsumerState{{Config: q.Config}}, silent: silent})
}

// streamsWith returns the streams of sorted states.
func streamsWith(found []api.ConsumerState) (streams []*catalog.Stream) {
	for i := range found {
		streams = append(streams, found[i].Stream)
	}
	return slices.Compact(streams)
}

func hasStream(streams []*catalog.Stream, st *catalog.Stream) bool {
	return slices.ContainsFunc(streams, func(other *catalog.Stream) bool { return other.ID == st.ID })
}

// complete creates a consumer in the partitions of its streams that no member has joined yet. It fails if one of them has
// records, because only the members know where the consumer begins. complete returns the states of all partitions.
func (s *Server) complete(ctx context.Context, found []api.ConsumerState) (_ []api.ConsumerState, err error) {
	added := false
	for rest := found; len(rest) > 0; {
		first := &rest[0]
		n := 1
		for n < len(rest) && rest[n].Stream == first.Stream {
			n++
		}
		rest = rest[n:]
		if n < len(first.Stream.Partitions) {
			q := &wire.Consume{Consumer: first.Name, Config: first.Config, Keep: keepAll, Start: wire.Start{From: wire.FromFirst}}
			err := s.node.DeclareConsumer(ctx, []*catalog.Stream{first.Stream}, q, scope.ToComplete)
			if errors.Is(err, &wire.Error{Code: wire.CodeUnsupported}) && slices.ContainsFunc(found, func(c api.ConsumerState) bool { return len(c.Members) > 0 }) {
				err = &wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable, RetryAfter: time.Second / 4, Message: fmt.Sprintf(
					"the members have not joined all partitions of stream %q yet: repeat the call", first.Stream.Name)}
			}
			if err != nil {
				return nil, err
			}
			added = true
		}
	}
	if !added {
		return found, nil
	}
	_, n, err := s.findOne(ctx, found[0].Name, found[0].Stream.Name)
	if err != nil {
		return nil, err
	}
	return n.states, nil
}
