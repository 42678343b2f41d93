package client

import (
	"context"
	"fmt"

	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/proto/wire"
)

// Runs is the result of one FetchRuns.
type Runs struct {
	Stream        uint64     // the id of the stream
	Runs          []wire.Run // in the order of their offsets; the first may begin before the offset that was asked for
	Next          uint64     // to continue, call FetchRuns from here
	HighWatermark uint64     // offset after the last record that can be read now
	LogStart      uint64     // offset of the first record that is still stored
}

// FetchRuns reads records of one partition from an offset on, as they are stored: whole batches, byte for byte. It is
// for applications that copy records, such as backups. It does not check the batches. Everything else is as with Fetch.
func (c *Client) FetchRuns(ctx context.Context, stream string, partition uint32, from uint64) (*Runs, error) {
	st, err := c.streamByName(ctx, stream)
	if err != nil {
		return nil, err
	}
	st, got, err := c.readNamed(ctx, st, &wire.Fetch{
		Stream:    st.id,
		Partition: partition,
		Start:     wire.Start{From: wire.FromOffset, Value: from},
		MaxBytes:  wire.WholeBatches,
		PageBytes: link.PageOf(ctx),
	})
	if err != nil {
		return nil, err
	}
	out := &Runs{Stream: got.Stream, Next: got.Next, HighWatermark: got.HighWatermark, LogStart: got.LogStart}
	for rest := got.runs; len(rest) > 0; {
		var run wire.Run
		run, rest, err = wire.NextRun(rest)
		if err != nil {
			return nil, fmt.Errorf("tidewire: %s/%d from offset %d: %w", st.name, partition, from, publicError(err))
		}
		out.Runs = append(out.Runs, run)
	}
	return out, nil
}
