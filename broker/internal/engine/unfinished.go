package engine

import (
	"context"
	"iter"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/sources"
)

// UnfinishedWork describes the sources with pins in a stream. It has the fields of UnfinishedWork in the admin API.
type UnfinishedWork struct {
	Consumers       []string
	HiddenConsumers int
	Imports         int
	Partial         bool
}

// unfinishedKeys is a set of sources with pins. The keys of consumers have no partition.
type unfinishedKeys map[sources.Key]bool

func (keys unfinishedKeys) add(all iter.Seq[sources.Summary]) {
	for s := range all {
		if s.Unfinished > 0 {
			s.Partition = 0
			keys[s.Key] = true
		}
	}
}

// unfinishedAnswer has the partitions of a stream that one node leads, and their sources with pins.
type unfinishedAnswer struct {
	Partitions []uint32
	Sources    []sources.Key
}

// UnfinishedWork returns the work that has stored records in a stream, and may be repeated. With more partitions, a
// repeated record may go to one that does not know it.
func (c *Caller) UnfinishedWork(ctx context.Context, st *catalog.Stream) (work UnfinishedWork) {
	en := c.engine
	state := en.Catalog.State()
	if !HasSources(state) {
		return work
	}
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	answered := make(map[uint32]bool)
	keys := make(unfinishedKeys)
	servers := append(en.peers.WorkingServers(), en.peers.Self)
	for got := range peer.AskAll[unfinishedAnswer](ctx, en.peers, servers, peer.AskUnfinishedWork, st.ID) {
		for _, number := range got.Reply.Partitions {
			answered[number] = true
		}
		for _, key := range got.Reply.Sources {
			keys[key] = true
		}
	}
	visible := make(map[string]bool)
	hidden := make(map[string]bool)
	for key := range keys {
		switch {
		case key.IsImport():
			work.Imports++
		case c.seesSource(state, key):
			visible[key.Consumer] = true
		default:
			hidden[key.Consumer] = true
		}
	}
	work.Consumers = slices.Sorted(maps.Keys(visible))
	work.HiddenConsumers = len(hidden)
	work.Partial = len(answered) < len(st.Partitions)
	return work
}

// answerUnfinishedWork serves UnfinishedWork at one node.
func (en *Engine) answerUnfinishedWork(_ context.Context, stream uint64) (answer unfinishedAnswer, _ error) {
	st := en.Catalog.State().Streams[stream]
	if st == nil {
		return answer, nil
	}
	keys := make(unfinishedKeys)
	for number := range uint32(len(st.Partitions)) {
		part := en.replicas.Partitions.All()[replica.Key{Stream: stream, Number: number}]
		if part == nil || part.CheckLeads() != nil {
			continue
		}
		answer.Partitions = append(answer.Partitions, number)
		part.Raft.ReadSources(func(t *sources.Table) {
			keys.add(t.Consumers)
			keys.add(t.Imports)
		})
	}
	answer.Sources = slices.Collect(maps.Keys(keys))
	return answer, nil
}
