package engine

import (
	"context"
	"errors"
	"time"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/internal/catalog"
)

// ErrNotScattered is the error of Publish for valid batches of a Kafka client, if their KV bucket is not marked as
// scattered. Nothing is stored. The caller calls Scatter, and publishes them again.
//
// Kafka clients choose partitions by themselves, so a key may be in another partition than native clients expect: a
// stray key. The note streamnotes.Scattered marks a bucket that may have stray keys.
var ErrNotScattered = errors.New("the bucket is not prepared for the keys of Kafka clients")

// Scatter marks the producer's stream as scattered. It waits for the catalog.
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

// FindStrayKeys repairs old data: it marks the buckets as scattered that have stray keys, but lack the note. It reads
// each partition that this node leads once, and runs until the node stops.
func (en *Engine) FindStrayKeys() {
	en.LowerPriority()
	var searches map[uint64]straySearch // by Raft group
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

// searchStrays reads a partition from an offset on, and marks its stream at the first stray key. After a failure, the
// result says where to try again.
func (en *Engine) searchStrays(p *replica.Partition, from uint64) straySearch {
	st := p.Stream()
	const withHidden = true
	reader := p.Survey(max(from, p.Start()), withHidden)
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
			return straySearch{next: at, done: err == nil}
		}
		if err != nil || en.Yield(0) != nil {
			return straySearch{next: at}
		}
	}
	return straySearch{next: reader.Position(), done: true}
}
