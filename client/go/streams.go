package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// errNoStreamKnown means that only nodes which are out of date have answered, and they know no matching stream.
var errNoStreamKnown = &Error{
	Code:      wire.CodeNotLeader,
	Retriable: true,
	Transient: true,
	Message:   "no node can tell whether a stream matches the filters: is a majority of the nodes running?",
}

// describe requests metadata, and then replaces the state of each partition by that from its leader. Only the leader knows
// everything that is committed, and the node that answers first may have no replica at all.
//
// If a leader does not answer, describe returns both an error and the topology. That leader's partitions then keep the
// state from the first node, and have no leader.
func (c *Client) describe(ctx context.Context, m wire.Metadata) (*wire.Topology, error) {
	top, err := c.metadata(ctx, m)
	if err != nil {
		return nil, err
	}
	if m.Select == wire.SelectFilter && len(top.Streams) == 0 && outOfDate(top) {
		return top, errNoStreamKnown
	}
	m.Create = false
	seen := map[uint64]bool{0: true} // the nodes not to ask: 0 means "no leader", and one node has answered already
	for _, n := range top.Nodes {
		if n.Bits&wire.NodeSelf != 0 {
			seen[n.ID] = true
		}
	}
	var leaders []uint64
	for i := range top.Streams {
		for _, p := range top.Streams[i].Partitions {
			if !seen[p.Leader] {
				seen[p.Leader] = true
				leaders = append(leaders, p.Leader)
			}
		}
	}
	answers := make([]*wire.Topology, len(leaders))
	errs := make([]error, len(leaders))
	var asking sync.WaitGroup
	for i, leader := range leaders {
		asking.Go(func() {
			answers[i], errs[i] = c.metadataOf(ctx, leader, m)
			if errs[i] != nil {
				answers[i] = new(wire.Topology)
			}
		})
	}
	asking.Wait()
	for i, leader := range leaders {
		err = cmp.Or(errs[i], replaceLed(top, answers[i], leader), err)
	}
	return top, err
}

// replaceLed replaces the state of the partitions in top that the given node leads by the state in that node's own
// answer. A partition that the node does not confirm leading gets no leader, because its end is unknown, and causes an
// error.
func replaceLed(top, answer *wire.Topology, leader uint64) (err error) {
	streams := make(map[uint64][]wire.PartitionInfo)
	for i := range answer.Streams {
		streams[answer.Streams[i].ID] = answer.Streams[i].Partitions
	}
	for i := range top.Streams {
		of := streams[top.Streams[i].ID]
		for n := range top.Streams[i].Partitions {
			p := &top.Streams[i].Partitions[n]
			if p.Leader != leader {
				continue
			}
			if n >= len(of) || of[n].Leader != leader {
				err = &Error{
					Code:      wire.CodeNotLeader,
					Retriable: true,
					Transient: true,
					Message:   fmt.Sprintf("stream %s, partition %d is changing its leader", top.Streams[i].Name, n),
				}
				p.Leader = 0
				continue
			}
			*p = of[n]
		}
	}
	return err
}

// Streams returns all streams. Just after an election, a HighWatermark may be too low. To read up to it, use Stream or
// StreamsMatching.
func (c *Client) Streams(ctx context.Context) ([]Stream, error) {
	return c.describeAll(ctx, wire.Metadata{Select: wire.SelectAll})
}

// StreamsMatching returns the streams that capture a subject which filter matches. If a partition has a Leader, every
// record that was acknowledged before the call is below its HighWatermark. The client needs the permission to read
// filter. Errors: ErrBadName, ErrDenied; ErrNotLeader if the nodes know no such stream, but lack a majority to confirm
// that.
func (c *Client) StreamsMatching(ctx context.Context, filter string) ([]Stream, error) {
	if err := wire.ValidFilter(filter); err != nil {
		return nil, publicError(err)
	}
	return c.describeAll(ctx, wire.Metadata{Select: wire.SelectFilter, Name: filter})
}

func (c *Client) describeAll(ctx context.Context, m wire.Metadata) ([]Stream, error) {
	top, err := c.describe(ctx, m)
	if top == nil || err == errNoStreamKnown {
		return nil, err
	}
	out := make([]Stream, len(top.Streams))
	for i := range top.Streams {
		out[i] = c.stream(&top.Streams[i])
	}
	return out, nil
}

// Stream returns one stream. Errors: ErrUnknownStream, ErrBadName.
func (c *Client) Stream(ctx context.Context, name string) (Stream, error) {
	if err := wire.ValidStreamName(name); err != nil {
		return Stream{}, publicError(err)
	}
	return c.describeOne(ctx, wire.Metadata{Select: wire.SelectStream, Name: name})
}

// StreamOf returns the stream that captures a subject. Errors: ErrUnknownStream, ErrBadName.
func (c *Client) StreamOf(ctx context.Context, subject string) (Stream, error) {
	if err := wire.ValidSubject(subject); err != nil {
		return Stream{}, publicError(err)
	}
	return c.describeOne(ctx, wire.Metadata{Select: wire.SelectSubject, Name: subject})
}

func (c *Client) describeOne(ctx context.Context, m wire.Metadata) (Stream, error) {
	top, err := c.describe(ctx, m)
	if top == nil {
		return Stream{}, err
	}
	if len(top.Streams) == 0 {
		return Stream{}, &Error{Code: wire.CodeUnknownStream, Message: "there is no stream for " + m.Name}
	}
	return c.stream(&top.Streams[0]), nil
}

// CreateStream creates a stream.
//
// Errors: ErrStreamExists if there is a stream with this name, even with the same configuration;
// ErrSubjectOverlap; ErrBadName; ErrLimit. ErrUnknownOutcome means that the connection was lost before
// the answer came, or that the node stopped or took too long. The stream may then exist: ask with Stream.
func (c *Client) CreateStream(ctx context.Context, cfg StreamConfig) (Stream, error) {
	if err := wire.ValidStreamName(cfg.Name); err != nil {
		return Stream{}, publicError(err)
	}
	for _, s := range cfg.Subjects {
		if err := wire.ValidFilter(s); err != nil {
			return Stream{}, publicError(err)
		}
	}
	negative := cfg.Partitions < 0 || cfg.Replicas < 0 || cfg.MaxAge < 0
	if negative || cfg.Partitions > 1<<31-1 || cfg.Replicas > 255 {
		return Stream{}, &Error{
			Code: wire.CodeLimit,
			Message: fmt.Sprintf(
				"partitions must be 0 to %d, replicas 0 to 255, and max age 0 or more", wire.MaxPartitions),
		}
	}
	if cfg.KeepLatest < 0 || cfg.KeepLatest > wire.MaxKeepLatest {
		return Stream{}, &Error{
			Code:    wire.CodeLimit,
			Message: fmt.Sprintf("KeepLatest is %d, not 0 to %d", cfg.KeepLatest, wire.MaxKeepLatest),
		}
	}
	m := wire.CreateStream{
		Name:       cfg.Name,
		Partitions: uint32(cfg.Partitions),
		Replicas:   uint8(cfg.Replicas),
		Retention:  wire.Retention{MaxAge: cfg.MaxAge, MaxBytes: cfg.MaxBytes, MaxRecords: cfg.MaxRecords},
		Subjects:   cfg.Subjects,
		KeepLatest: uint32(cfg.KeepLatest),
	}
	frames, err := c.request(ctx, atMostOnce, m.AppendTo)
	if err != nil {
		return Stream{}, err
	}
	top, err := c.learn(frames)
	if err != nil {
		return Stream{}, err
	}
	for i := range top.Streams {
		if top.Streams[i].Name == cfg.Name {
			return c.stream(&top.Streams[i]), nil
		}
	}
	return Stream{}, protocolError("the answer to STREAM_CREATE lacks the stream")
}

// DeleteStream deletes a stream. With purge, the cluster deletes the data at once, otherwise after its grace time.
//
// Errors: ErrUnknownStream. ErrUnknownOutcome has the same causes as for CreateStream.
// The stream may then be deleted, and a new stream may already have its name.
func (c *Client) DeleteStream(ctx context.Context, name string, purge bool) error {
	if err := wire.ValidStreamName(name); err != nil {
		return publicError(err)
	}
	m := wire.DeleteStream{Name: name, Purge: purge}
	frames, err := c.request(ctx, atMostOnce, m.AppendTo)
	if err != nil {
		return err
	}
	if err := expect(frames, wire.OpOK); err != nil {
		return err
	}
	if st := c.topology.byName(name); st != nil {
		c.topology.forget(st.id)
	}
	return nil
}

func (c *Client) stream(info *wire.StreamInfo) Stream {
	out := Stream{
		ID:         info.ID,
		Name:       info.Name,
		Subjects:   info.Subjects,
		Created:    time.UnixMilli(int64(info.Created)),
		Replicas:   int(info.Replicas),
		MaxAge:     info.Retention.MaxAge,
		MaxBytes:   info.Retention.MaxBytes,
		MaxRecords: info.Retention.MaxRecords,
		Deleted:    info.Bits&wire.StreamDeleted != 0,
		Partitions: make([]Partition, len(info.Partitions)),

		MaxRecordBytes: int(info.RecordLimit),
		Compacted:      info.Bits&wire.StreamCompacted != 0,
	}
	for i, p := range info.Partitions {
		out.Partitions[i] = Partition{
			Number:        uint32(i),
			Leader:        p.Leader,
			LeaderAddress: c.topology.address(p.Leader),
			Epoch:         p.Epoch,
			LogStart:      p.Start,
			HighWatermark: p.HighWatermark,
			Bytes:         p.Bytes,
			Skipped:       p.Skipped,
		}
	}
	return out
}

func unknownStream(format, stream string) error {
	return &Error{Code: wire.CodeUnknownStream, Stream: stream, Message: fmt.Sprintf(format, stream)}
}

var errStreamGone = errors.New("client: the stream was deleted")
