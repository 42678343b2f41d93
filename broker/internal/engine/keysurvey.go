package engine

import (
	"context"
	"hash/maphash"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

// Before a stream becomes compacted, a key survey reads all its records. It checks that each has a key, and estimates
// the number of keys; see compact.go.

const (
	// surveyStep is how long a leader reads for one request.
	surveyStep = 100 * time.Millisecond
	// surveyParallel is how many partitions are read at a time.
	surveyParallel = 8
	// surveyRetention is how long a leader remembers how far it has read. A large stream takes several requests.
	surveyRetention = time.Hour
)

// SurveyProgress is the progress of the survey of one partition: the answer to peer.AskKeySurvey, whose request is a
// replica.Key.
type SurveyProgress struct {
	Keys    uint64  `json:"keys"`              // about how many it has found
	Unread  uint64  `json:"unread"`            // how many offsets are left
	Keyless *uint64 `json:"keyless,omitempty"` // the offset of a record without a key
	Expires bool    `json:"expires,omitempty"` // records may have a TTL
}

// surveyKeys makes the leaders read all records that they have admitted. It returns about how many keys each partition
// has, or why the stream cannot become compacted. It gives up after half of the time that ctx has left, so that the
// client learns why.
func (en *Engine) surveyKeys(ctx context.Context, st *catalog.Stream) ([]uint64, error) {
	timeout := env.RequestTimeout
	if deadline, has := ctx.Deadline(); has {
		timeout = min(timeout, time.Until(deadline))
	}
	giveUp := time.Now().Add(timeout / 2)
	keys := make([]uint64, len(st.Partitions))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(surveyParallel)
	for i := range keys {
		g.Go(func() error {
			for {
				var got SurveyProgress
				key := replica.Key{Stream: st.ID, Number: uint32(i)}
				err := en.replicas.AtLeader(ctx, st, uint32(i), peer.AskKeySurvey, key, &got)
				switch {
				case err != nil:
					return notCompactedYet(st, "the keys of partition %d cannot be checked (%v): try again", i, err)
				case got.Keyless != nil:
					return notCompacted(st, wire.CodeUnsupported,
						"the record at offset %d of partition %d has no key, and compaction would delete such records: "+
							"purge them, or copy the others to a new stream", *got.Keyless, i)
				case got.Expires:
					// Replicas remove expired records at different times, so they would disagree about the newest one
					// of a key.
					return notCompacted(st, wire.CodeUnsupported,
						"partition %d has had records with a TTL: copy the records to a new stream", i)
				case got.Unread == 0:
					keys[i] = got.Keys
					return nil
				case time.Now().After(giveUp):
					return notCompactedYet(st,
						"each record needs a key, and partition %d has %s left to check: try again, and the check continues there",
						i, prose.Plural(got.Unread, "record"))
				}
			}
		})
	}
	return keys, g.Wait()
}

// answerKeySurvey continues the survey of a partition that this node leads, for one surveyStep.
func (en *Engine) answerKeySurvey(ctx context.Context, key replica.Key) (SurveyProgress, error) {
	p, err := en.replicas.FindLed(key.Stream, key.Number)
	if err != nil {
		return SurveyProgress{}, err
	}
	if err := drain(ctx, p); err != nil {
		return SurveyProgress{}, err
	}
	if p.Erasures.Expire.Load() {
		return SurveyProgress{Expires: true}, nil
	}
	return en.Surveys.Of(p.Group).Step(p, surveyStep)
}

// drain waits until all batches are committed that a leader has admitted under earlier settings of its stream.
func drain(ctx context.Context, p *replica.Partition) error {
	p.Appending.Lock() // waits for the producers that are appending
	tail := uint64(p.Raft.Tail())
	p.Appending.Unlock()
	for {
		Flush(p)
		// After a change of the leader, the log may never reach the old tail.
		if err := p.Raft.Group().Barrier(ctx); err != nil || p.High() >= min(tail, uint64(p.Raft.Tail())) {
			return err
		}
	}
}

// KeySurveys has the surveys of this node, by the Raft group of their partition.
type KeySurveys struct {
	byGroup sync.Map
}

// Of returns the survey of a partition, which it creates if necessary, and marks it as used.
func (all *KeySurveys) Of(group uint64) *KeySurvey {
	found, _ := all.byGroup.LoadOrStore(group, &KeySurvey{sample: make(map[uint64]struct{})})
	s := found.(*KeySurvey)
	s.idle.Store(0)
	return s
}

// forgetUnused drops the surveys that were not used for surveyRetention. It is called once in each keyCheckTime.
func (all *KeySurveys) forgetUnused() {
	for group, s := range all.byGroup.Range {
		if s.(*KeySurvey).idle.Add(int64(keyCheckTime)) > int64(surveyRetention) {
			all.byGroup.Delete(group)
		}
	}
}

// KeySurvey is how far the records of a partition are read. All records in [start, next) have keys.
type KeySurvey struct {
	idle atomic.Int64 // nanoseconds since its last use

	mu          sync.Mutex
	start, next uint64
	// sample has those hashes of keys whose lowest s.bits bits are 0 (Wegman's adaptive sampling).
	sample map[uint64]struct{}
	bits   uint
}

// maxSampleSize is the largest size of a sample. The error of the count is about 5%.
const maxSampleSize = 512

func (s *KeySurvey) add(key []byte) {
	sampled := func(hash uint64) bool { return hash&(1<<s.bits-1) == 0 }
	if hash := maphash.Bytes(replica.KeySeed, key); sampled(hash) {
		s.sample[hash] = struct{}{}
	}
	if len(s.sample) > maxSampleSize {
		// Halve the sample: each remaining hash then stands for twice as many keys.
		s.bits++
		maps.DeleteFunc(s.sample, func(hash uint64, _ struct{}) bool { return !sampled(hash) })
	}
}

// Step continues reading, up to the high watermark or until the time limit has passed. With a limit of 0 it reads
// one chunk.
func (s *KeySurvey) Step(p *replica.Partition, limit time.Duration) (got SurveyProgress, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	high := p.High()
	start := p.Start()
	began := time.Now()
	if start > s.start+(s.next-s.start)/2 {
		// Most of the counted records are deleted. A sample cannot forget single keys, so the count starts again.
		clear(s.sample)
		s.start = start
		s.next = start
		s.bits = 0
	}
	reader := p.Reader(max(s.next, start))
	defer reader.Close()
	outOfTime := false
	for reader.Position() < high && !outOfTime {
		chunk, err := reader.Next(high, replica.ChunkBytes)
		if gap := replica.AsReadError(err); gap.Final() {
			reader.Seek(gap.End)
		} else if err != nil {
			return got, err
		}
		err = chunk.While(func(r *replica.Record) bool {
			if !r.HasKey() {
				got.Keyless = new(r.Offset)
				return false
			}
			s.add(r.Key)
			return true
		})
		if err != nil || got.Keyless != nil {
			return got, err
		}
		s.next = reader.Position()
		outOfTime = time.Since(began) >= limit
	}
	return SurveyProgress{Keys: uint64(len(s.sample)) << s.bits, Unread: high - min(high, reader.Position())}, nil
}
