package bench

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// ReplayConfig configures Replay, which reads all stored records that existed when the run began. A zero field means
// its default.
type ReplayConfig struct {
	Server  string
	Filter  string        // default "bench"
	Records uint64        // most records to read; 0: all
	Window  int           // bytes that the node may send ahead; 0: the client's default
	Timeout time.Duration // longest time without a record while reading; 0: no limit
	Warmup  time.Duration // records that arrive in this time are checked but not measured. Default: none

	Options  []client.Option
	Progress *atomic.Uint64
}

type partition struct {
	stream uint64
	number uint32
}

// Replay runs the workload with one consumer. The client checks the CRC-32C of every batch, and Replay decodes every
// record and checks that offsets follow each other in each partition. If the filter does not select all records of a
// stream, skipped offsets count as gaps.
func Replay(ctx context.Context, cfg ReplayConfig) (*Result, error) {
	if cfg.Filter == "" {
		cfg.Filter = "bench"
	}
	if cfg.Progress == nil {
		cfg.Progress = new(atomic.Uint64)
	}
	c, err := client.Connect(ctx, cfg.Server,
		append([]client.Option{client.WithName("tidewire bench sub")}, cfg.Options...)...)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	plan, err := plan(ctx, c, cfg.Filter)
	if err != nil {
		return nil, err
	}
	options := []client.SubscribeOption{client.FromFirst(), client.LentRecords()}
	if cfg.Window > 0 {
		options = append(options, client.Window(cfg.Window))
	}
	opened := time.Now()
	sub, err := c.Subscribe(ctx, cfg.Filter, options...)
	if err != nil {
		return nil, err
	}
	defer sub.Close()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	before := cfg.Progress.Load()
	counts := func() (sent, answered uint64) {
		return math.MaxUint64, cfg.Progress.Load() - before // a reader always waits for more records
	}
	stopWatching := Watch(cfg.Timeout, counts, noAnswer(cancel, cfg.Timeout))
	defer stopWatching()
	r := &Result{Workload: "sub", Subject: cfg.Filter, Partitions: len(plan.next), Connections: 1}
	if err := plan.read(ctx, sub, &cfg, r, opened); err != nil {
		if r.Records > 0 && ctx.Err() != nil {
			return r, err
		}
		return nil, err
	}
	if r.Records == 0 {
		return nil, errors.New(
			"nothing was measured: the replay ended during its warm-up; choose a shorter warm-up, or publish more records")
	}
	return r, nil
}

// replay is what Replay expects to read, and how far it has come.
type replay struct {
	next map[partition]uint64 // offset of the next expected record
	end  map[partition]uint64 // offset after the last record that the filter selects
	all  bool                 // the filter selects every record, so the offsets have no gaps
	left int                  // partitions that are not read to their end yet
}

// plan looks up which offsets of which partitions a replay of filter must read.
func plan(ctx context.Context, c *client.Client, filter string) (*replay, error) {
	if err := wire.ValidFilter(filter); err != nil {
		return nil, err
	}
	streams, err := c.StreamsMatching(ctx, filter)
	if err != nil {
		return nil, err
	}
	p := &replay{next: map[partition]uint64{}, end: map[partition]uint64{}, all: true}
	for _, st := range streams {
		if st.Deleted {
			continue
		}
		whole := filter == ">" || slices.Equal(st.Subjects, []string{filter})
		p.all = p.all && whole
		for _, part := range st.Partitions {
			if part.Leader == 0 {
				return nil, fmt.Errorf("stream %s, partition %d: no node serves it at the moment; try again",
					st.Name, part.Number)
			}
			end := part.HighWatermark
			if !whole {
				end, err = selectedEnd(ctx, c, st.Name, part, filter)
				if err != nil {
					return nil, err
				}
			}
			if key := (partition{st.ID, part.Number}); end > part.LogStart {
				p.next[key], p.end[key] = part.LogStart, end
				p.left++
			}
		}
	}
	if p.left == 0 {
		return nil, fmt.Errorf("no records are stored under %s: publish some first, with tidewire bench pub", filter)
	}
	return p, nil
}

// selectedEnd returns the offset after the last record of a partition that the filter selects, or the log start if
// there is none. It searches backwards from the end, in ranges that grow.
func selectedEnd(
	ctx context.Context, c *client.Client, stream string, part client.Partition, filter string,
) (uint64, error) {
	stretch := uint64(1) // the filter usually selects the last record
	for end := part.HighWatermark; end > part.LogStart; stretch *= 16 {
		begin := max(part.LogStart, end-min(stretch, end))
		last := uint64(0)
		for next := begin; next < end; {
			got, err := c.Fetch(ctx, stream, part.Number, client.FromOffset(next))
			if err != nil {
				return 0, err
			}
			for i := range got.Records {
				if r := &got.Records[i]; r.Offset < end && wire.Match(filter, r.Subject) {
					last = r.Offset + 1
				}
			}
			if got.Next <= next {
				return 0, fmt.Errorf("stream %s, partition %d: no replica that answers has offset %d; try again",
					stream, part.Number, next)
			}
			next = got.Next
		}
		if last > 0 {
			return last, nil
		}
		end = begin
	}
	return part.LogStart, nil
}

// read reads and counts records until every partition has reached its end.
func (p *replay) read(ctx context.Context, sub *client.Subscription, cfg *ReplayConfig, r *Result, opened time.Time) error {
	var (
		began   time.Time // start of the measurement
		seen    uint64
		at      partition
		expect  uint64
		end     uint64
		pending uint64 // records that are not counted in Progress yet
	)
	if cfg.Warmup == 0 {
		began = opened
	}
	for rec, err := range sub.All(ctx) {
		if err != nil {
			if !began.IsZero() {
				r.Took = time.Since(began)
			}
			return err
		}
		if key := (partition{rec.StreamID(), rec.Partition}); key != at || seen == 0 {
			if seen > 0 {
				p.next[at] = expect
			}
			at = key
			expect = p.next[key]
			end = p.end[key]
		}
		if rec.Offset != expect {
			if rec.Offset < expect || p.all {
				return fmt.Errorf("stream %s, partition %d: offset %d arrived instead of %d",
					rec.Stream, rec.Partition, rec.Offset, expect)
			}
			r.Gaps += rec.Offset - expect
		}
		if !p.all && !wire.Match(cfg.Filter, rec.Subject) {
			return fmt.Errorf("stream %s, partition %d: offset %d has the subject %s, which the filter %s does not select",
				rec.Stream, rec.Partition, rec.Offset, rec.Subject, cfg.Filter)
		}
		expect = rec.Offset + 1
		seen++
		pending++
		if pending == 1024 {
			cfg.Progress.Add(pending)
			pending = 0
		}
		if !began.IsZero() {
			r.Records++
			r.Bytes += uint64(len(rec.Value))
		} else if time.Since(opened) >= cfg.Warmup {
			began = time.Now() // the measurement starts when this record arrives, so this record does not count
		}
		if expect == end {
			p.left--
		}
		if p.left == 0 || seen == cfg.Records {
			break
		}
	}
	cfg.Progress.Add(pending)
	r.Took = time.Since(began)
	return context.Cause(ctx)
}
