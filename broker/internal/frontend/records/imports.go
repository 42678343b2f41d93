package records

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/inside"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// The calls for imports concern all partitions of a stream, so that callers need not know which one gets a message.

const (
	// tagBytes is the size of a tag, which is a little-endian wire.Origin.Tag.
	tagBytes = 8
	// importedBytes is the size of a wire.ImportedRecord.
	importedBytes = 16
	// importedPage is how many messages one GetImportResponse lists, at most.
	importedPage = 1024
	// maxFinishing is how many partitions a FinishImport asks at once.
	maxFinishing = 16
)

// importOf validates and converts an import. field is its path in the request, for errors.
func importOf(field string, m *logv1.Import) (wire.Source, error) {
	if m.GetName() == "" {
		return wire.Source{}, calls.BadField(field+".name", "an import needs a name")
	}
	if err := wire.ValidSubject(m.Subject); err != nil {
		return wire.Source{}, calls.InField(field+".subject", fmt.Errorf("the import: %w", err))
	}
	return wire.Source{Import: wire.IDOf(m.Name), Subject: m.Subject}, nil
}

// originOf converts the origin of a message.
func originOf(o *logv1.Origin) (*client.Origin, error) {
	source, err := importOf("message.origin.source", o.Source)
	switch {
	case err != nil:
		return nil, err
	case o.Sequence > wire.MaxSequence:
		return nil, calls.BadField("message.origin.sequence", "must be below 2^63")
	case len(o.Tag) != tagBytes:
		return nil, calls.BadField("message.origin.tag", fmt.Sprintf("must be %d bytes of a hash of the message", tagBytes))
	}
	return &client.Origin{Source: source, Sequence: o.Sequence, Tag: binary.LittleEndian.Uint64(o.Tag)}, nil
}

// answerOf returns the ack or the error for the result of a publish. skipFinished is that of the message's origin.
func answerOf(number uint64, skipFinished bool, ack *client.Ack, err error) (*logv1.Ack, error) {
	switch {
	case err == nil:
		return ackOf(number, ack), nil
	case skipFinished && errors.Is(err, client.ErrSourceFinished):
		return &logv1.Ack{Message: number, Duplicate: true, Skipped: true}, nil
	}
	return nil, err
}

// importCall is a GetImport or a FinishImport.
type importCall struct {
	shares *shares
	source wire.Source
	stream client.ImportStream
}

// withImport validates an import, and calls f with its stream. The client has the permissions of the caller.
func (s *Service) withImport(ctx context.Context, m *logv1.Import, f func(*importCall) error) error {
	source, err := importOf("source", m)
	if err != nil {
		return err
	}
	return s.WithClient(ctx, inside.Requests, auth.Publish, func(c *client.Client) error {
		// The shared client may know an older stream, or fewer partitions.
		if _, err := c.StreamOf(ctx, source.Subject); err != nil {
			return err
		}
		st, err := c.ImportStream(ctx, source.Subject)
		if err != nil {
			return err
		}
		return f(&importCall{shares: &s.shares, source: source, stream: st})
	})
}

// ask runs a request for one partition, within that partition's share of the node's memory.
func (c *importCall) ask(partition uint32, request func() error) error {
	ticket := c.shares.ticket(auth.Publish, 0)
	err := ticket.enter(c.stream.Name(), partition)
	if err == nil {
		err = request()
	}
	ticket.leave(err == nil)
	return err
}

// GetImport sends what each partition has of an import.
func (s *Service) GetImport(ctx context.Context, r *logv1.GetImportRequest, to func(*logv1.GetImportResponse) error) error {
	return s.withImport(ctx, r.Source, func(c *importCall) error {
		for partition := range c.stream.Partitions() {
			if err := s.sendImported(ctx, c, partition, to); err != nil {
				return err
			}
		}
		return nil
	})
}

// sendImported sends the responses for one partition.
func (s *Service) sendImported(
	ctx context.Context, c *importCall, partition uint32, to func(*logv1.GetImportResponse) error,
) error {
	var got client.Imported
	err := c.ask(partition, func() (err error) {
		got, err = c.stream.Import(ctx, partition, c.source)
		return err
	})
	if err != nil {
		return err
	}
	held := account(ctx, &s.env.Memory.Prefetch) // the caller may read slowly
	defer held.Close()
	if err := held.TakeForRequest(int64(len(got.Unfinished) * importedBytes)); err != nil {
		return err
	}
	pages := slices.Collect(slices.Chunk(got.Unfinished, importedPage))
	if len(pages) == 0 {
		pages = append(pages, nil)
	}
	for _, page := range pages {
		out := &logv1.GetImportResponse{StreamId: c.stream.ID(), Partition: partition, Finished: got.Finished, Digest: got.Digest}
		for _, r := range page {
			tag := binary.LittleEndian.AppendUint64(nil, r.Tag)
			out.Unfinished = append(out.Unfinished, &logv1.ImportedMessage{Sequence: r.Sequence, Tag: tag})
		}
		if err := send(ctx, to, out); err != nil {
			return err
		}
	}
	return nil
}

// FinishImport stores the progress of an import in all partitions. After an error, some of them may have it.
func (s *Service) FinishImport(ctx context.Context, r *logv1.FinishImportRequest) (*logv1.FinishImportResponse, error) {
	if r.Finished == 0 || r.Finished > wire.MaxSequence+1 {
		return nil, calls.BadField("finished", "must be the sequence after the last message that has its acknowledgement")
	}
	if n := len(r.Digest); n == 0 || n > wire.MaxDigest {
		return nil, calls.BadField("digest", fmt.Sprintf("must be a hash of the finished messages, 1 to %d bytes", wire.MaxDigest))
	}
	if r.StreamId == 0 {
		return nil, calls.BadField("stream_id", "copy it from the answer of GetImport")
	}
	var stored []client.ImportProgress
	err := s.withImport(ctx, r.Source, func(c *importCall) (err error) {
		if c.stream.ID() != r.StreamId {
			return &wire.Error{Code: wire.CodeUnknownStream, Stream: c.stream.Name(), Message: fmt.Sprintf(
				"the subject of the import does not belong to the stream with the id %d: begin again with GetImport", r.StreamId)}
		}
		stored, err = c.finish(ctx, client.ImportProgress{Finished: r.Finished, Digest: r.Digest})
		return err
	})
	if err != nil {
		return nil, err
	}
	// If any partition has the progress of another run, the caller gets that.
	out := &logv1.FinishImportResponse{Finished: r.Finished, Digest: r.Digest}
	for _, p := range stored {
		otherDigest := p.Finished == out.Finished && !slices.Equal(p.Digest, r.Digest)
		if p.Finished > out.Finished || otherDigest {
			out.Finished = p.Finished
			out.Digest = p.Digest
		}
	}
	return out, nil
}

// finish sends the progress to all partitions, and returns the progress that each has afterwards.
func (c *importCall) finish(ctx context.Context, progress client.ImportProgress) ([]client.ImportProgress, error) {
	stored := make([]client.ImportProgress, c.stream.Partitions())
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxFinishing)
	for partition := range uint32(len(stored)) {
		group.Go(func() error {
			return c.ask(partition, func() (err error) {
				stored[partition], err = c.stream.Finish(ctx, partition, c.source, progress)
				return err
			})
		})
	}
	return stored, group.Wait()
}
