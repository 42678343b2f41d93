package engine

import (
	"context"
	"errors"
	"time"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/internal/catalog"
)

// ErrNotScattered is the error of Publish for valid batches of a Kafka client, if their bucket lacks
// streamnotes.Scattered. Nothing is stored. The caller calls Scatter, and publishes them again.
var ErrNotScattered = errors.New("the bucket is not prepared for the keys of Kafka clients")

// Scatter gives streamnotes.Scattered to the producer's stream. It waits for the catalog.
func (p *Producer) Scatter(ctx context.Context) error {
	err := p.engine.scatter(ctx, p.part.Stream())
	p.scattered = err == nil
	return err
}

func (en *Engine) scatter(ctx context.Context, st *catalog.Stream) error {
	_, err := en.Note(ctx, st.Name, streamnotes.Scattered.Set(nil))
	return err
}

// strayInterval is how often the node looks for partitions that it has to search for stray keys.
const strayInterval = 2 * time.Second

// straySearch is how far the search of one partition has come.
type straySearch struct {
	next uint64
	done bool
}

// FindStrayKeys repairs old data: it gives streamnotes.Scattered to the buckets that have keys of Kafka clients, but lack
// the note. It reads each partition that this node leads once, and runs until the node stops.
func (en *Engine) FindStrayKeys() {
	en.LowerPriority()
	var searches map[uint64]straySearch // by group
	for range en.Every(strayInterval) {
		next := make(map[uint64]straySearch)
		for _, p := range en.replicas.Partitions.All() {
			if s := searches[p.Group]; replica.MayScatter(p.Stream()) {
				if !s.done && p.Leads() {
					s = en.searchStrays(p, s.next)
				}
				next[p.Group] = s
			}
		}
		searches = next
	}
}

// searchStrays reads a partition from an offset on. After a failure, the result says where to try again.
func (en *Engine) searchStrays(p *replica.Partition, from uint64) straySearch {
	st := p.Stream()
	reader := p.Survey(max(from, p.Start()), true)
	defer reader.Close()
	for high := p.High(); reader.Position() < high; {
		at := reader.Position()
		found := false
		chunk, err := reader.Next(high, replica.ChunkBytes)
		if err == nil {
			err = chunk.Records(func(r *replica.Record) { found = found || replica.Stray(st, p.Number, r.Record) })
		}
		if found {
			ctx, cancel := context.WithTimeout(en.Ctx, replica.ConfirmTime)
			err = en.scatter(ctx, st)
			cancel()
			return straySearch{at, err == nil}
		}
		if err != nil || en.Yield(0) != nil {
			return straySearch{next: at}
		}
	}
	return straySearch{reader.Position(), true}
}
