package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/proto/wire"
)

// These times of ListOffsets ask for the ends of a log.
const (
	latest   = -1
	earliest = -2
)

// listOffsets answers after the leaders have confirmed the bounds of their logs. An old end would make a client read
// records twice.
func (c *conn) listOffsets(req *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
	ctx, cancel := context.WithTimeout(c.ctx, replica.ConfirmTime)
	defer cancel()
	find := finder{conn: c}
	// First confirm all partitions, which has a short timeout. Then search in them, which can take longer.
	var partitions []*replica.Partition // for each partition of the request
	for _, t := range req.Topics {
		result := kmsg.ListOffsetsResponseTopic{Topic: t.Topic}
		for _, asked := range t.Partitions {
			one := kmsg.ListOffsetsResponseTopicPartition{
				Partition:   asked.Partition,
				Timestamp:   noTime,
				Offset:      -1,
				LeaderEpoch: noEpoch,
			}
			p, err := find.partition(t.Topic, asked.Partition)
			if err == nil {
				err = c.mayRead(p)
			}
			if err == nil {
				err = p.Confirm(ctx)
			}
			one.ErrorCode = c.errorCode(inTopic(t.Topic, err))
			partitions = append(partitions, p)
			result.Partitions = append(result.Partitions, one)
		}
		resp.Topics = append(resp.Topics, result)
	}
	searchCtx, stop := context.WithTimeout(c.ctx, env.RequestTimeout) // a retry continues with what is indexed by then
	defer stop()
	for i, t := range req.Topics {
		for j, asked := range t.Partitions {
			if one := &resp.Topics[i].Partitions[j]; one.ErrorCode == 0 {
				start := int64(partitions[j].Start())
				high := int64(partitions[j].High())
				err := c.offsetAt(searchCtx, partitions[j], asked.Timestamp, one)
				partitions[j].YieldIfDamaged(err)
				one.ErrorCode = c.errorCode(inTopic(t.Topic, err))
				if err == nil && req.Version == 0 {
					one.OldStyleOffsets = offsetList(one.Offset, start, high, int(asked.MaxNumOffsets))
				}
			}
		}
		partitions = partitions[len(t.Partitions):]
	}
}

// offsetList is the answer of version 0: offsets in descending order, from each of which a reader misses nothing that
// it has asked for. found is negative if no record is new enough.
func offsetList(found, start, high int64, limit int) []int64 {
	if found < 0 {
		found = high
	}
	all := []int64{found}
	if start < found {
		all = append(all, start)
	}
	return all[:min(len(all), max(limit, 0))]
}

// offsetAt finds an end of a partition, or the first record whose timestamp is ms or later. If there is none, it
// changes nothing.
func (c *conn) offsetAt(
	ctx context.Context, p *replica.Partition, ms int64, result *kmsg.ListOffsetsResponseTopicPartition,
) error {
	switch {
	case ms == latest:
		result.Offset = int64(p.High())
		return nil
	case ms == earliest:
		result.Offset = int64(p.Start())
		return nil
	case ms < 0:
		return refused(kerr.UnsupportedVersion,
			"Tidewire finds offsets by a time, and those of the ends of a partition. It does not know the time %d.", ms)
	}
	if limit := p.Stream().RecordLimit.Bytes(); limit > memory.LargeBytes { // the search reads whole entries
		reservation, err := c.server.Memory.LargeOut.Await(ctx, limit)
		if err != nil {
			return err
		}
		defer reservation.Release()
	}
	if usesLogAppendTime(p.Stream()) {
		return offsetByAppendTime(p, ms, result)
	}
	found, err := p.FindTimestamp(ctx, ms)
	if found != nil {
		result.Offset = int64(found.Offset)
		result.Timestamp = found.Time
	}
	return err
}

// offsetByAppendTime finds the first record whose log append time is ms or later. If there is none, it changes nothing.
func offsetByAppendTime(p *replica.Partition, ms int64, result *kmsg.ListOffsetsResponseTopicPartition) error {
	from, err := p.Resolve(wire.Start{From: wire.FromTime, Value: uint64(ms)})
	if err != nil {
		return err
	}
	reader := p.Reader(max(from, p.Start()))
	defer reader.Close()
	high := p.High()
	for result.Offset < 0 && reader.Position() < high && err == nil {
		var chunk replica.Chunk
		chunk, err = reader.Next(high, 1)
		if err == nil {
			err = chunk.While(func(r *replica.Record) bool {
				result.Offset = int64(r.Offset)
				result.Timestamp = r.Stored
				return false
			})
		}
	}
	return err
}
