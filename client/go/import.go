package client

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// ImportProgress says how far an import has come in one partition.
type ImportProgress struct {
	Finished uint64 // all sequences below it that belong to the partition have their ack
	Digest   []byte // a hash of the finished input, by which a rerun detects another one; at most wire.MaxDigest bytes
}

// Imported is what a partition has of an import. It is zero if the partition does not know the import.
type Imported struct {
	ImportProgress
	Unfinished []wire.ImportedRecord // the stored records from Finished on, ascending
}

// Import returns what a partition has of an import, which is a numbered input that an application may publish again
// after a failure. `tidewire pub --id` is built on it.
//
// Give each message an Origin with the source, its number as the Sequence, and a hash of it as the Tag. The partition
// then stores each sequence once. Another Tag fails with ErrSourceConflict, and a finished sequence with
// ErrSourceFinished. Call FinishImport from time to time, because the partition remembers each record until then.
//
// Errors: ErrUnsupported until the cluster stores sources; ErrDenied; ErrUnknownStream; ErrUnknownPartition.
func (c *Client) Import(ctx context.Context, stream string, partition uint32, source wire.Source) (Imported, error) {
	st, err := c.streamByName(ctx, stream)
	if err != nil {
		return Imported{}, err
	}
	return ImportStream{c, st}.Import(ctx, partition, source)
}

// FinishImport stores the progress of an import in a partition, unless the partition has as much already. It returns
// the progress that the partition has afterwards. The errors are those of Import.
//
// If the stream may be deleted and created again during the import, use an ImportStream. The new stream would otherwise
// treat records as finished that it has never received.
func (c *Client) FinishImport(
	ctx context.Context, stream string, partition uint32, source wire.Source, progress ImportProgress,
) (ImportProgress, error) {
	st, err := c.streamByName(ctx, stream)
	if err != nil {
		return ImportProgress{}, err
	}
	return ImportStream{c, st}.Finish(ctx, partition, source, progress)
}

// ImportStream is the stream that gets the records of an import. It never stands for a later stream with the same name.
// Values for the same stream are equal, until the client learns that it is deleted or has lost a subject.
type ImportStream struct {
	c  *Client
	st *stream
}

// ImportStream returns the stream that captures a subject. It asks the cluster only if Publish would.
func (c *Client) ImportStream(ctx context.Context, subject string) (ImportStream, error) {
	r, err := c.route(ctx, subject)
	if err != nil {
		return ImportStream{}, err
	}
	return ImportStream{c, r.stream}, nil
}

// Name returns the name of the stream.
func (s ImportStream) Name() string { return s.st.name }

// ID returns the number of the stream.
func (s ImportStream) ID() uint64 { return s.st.id }

// Partitions returns how many partitions the stream has, as far as the client knows.
func (s ImportStream) Partitions() uint32 { return uint32(len(*s.st.producers.Load())) }

// Subjects returns the filters of the stream, as far as the client knows them.
func (s ImportStream) Subjects() []string {
	s.c.topology.mu.RLock()
	defer s.c.topology.mu.RUnlock()
	return slices.Clone(s.st.filters)
}

// PublishAsync does what Client.PublishAsync does, but the record goes to this partition, also in a compacted stream.
// So a record stays where the import expects it, if the stream gets more partitions. See Message.PartitionAmong.
// m needs an ID.
func (s ImportStream) PublishAsync(ctx context.Context, partition uint32, m Message, done func(Ack, error)) error {
	if m.ID == "" {
		return &Error{Code: wire.CodeMalformed, Message: "the message needs an ID"}
	}
	t := terms{id: wire.IDOf(m.ID)}
	if producers := *s.st.producers.Load(); uint64(partition) < uint64(len(producers)) {
		t.target = producers[partition]
	} else {
		m.Placement = ToPartition(partition) // publish checks whether the stream has grown, and fails if not
	}
	return s.c.publish(ctx, &m, &t, nil, done)
}

// Import does what Client.Import does.
func (s ImportStream) Import(ctx context.Context, partition uint32, source wire.Source) (all Imported, _ error) {
	m := wire.Import{Partition: partition, Source: source}
	for {
		page, err := s.c.callImport(ctx, s.st, &m)
		if err != nil {
			return Imported{}, err
		}
		if page.Finished != all.Finished && m.From > 0 { // another client has finished more, so read again
			all = Imported{}
			m.From = 0
			continue
		}
		all.ImportProgress = ImportProgress{Finished: page.Finished, Digest: page.Digest}
		all.Unfinished = append(all.Unfinished, page.Records...)
		if !page.More {
			return all, nil
		}
		m.From = page.Records[len(page.Records)-1].Sequence + 1
	}
}

// Finish does what Client.FinishImport does.
func (s ImportStream) Finish(
	ctx context.Context, partition uint32, source wire.Source, progress ImportProgress,
) (ImportProgress, error) {
	if len(progress.Digest) > wire.MaxDigest {
		return ImportProgress{}, publicError(
			&wire.TooLargeError{What: "digest", Size: uint64(len(progress.Digest)), Limit: wire.MaxDigest})
	}
	page, err := s.c.callImport(ctx, s.st, &wire.Import{
		Partition: partition,
		Source:    source,
		Finished:  progress.Finished,
		Digest:    progress.Digest,
		From:      wire.MaxSequence,
	})
	return ImportProgress{Finished: page.Finished, Digest: page.Digest}, err
}

// callImport sends an IMPORT to the leader of its partition, and repeats it after a lost connection or an election.
func (c *Client) callImport(ctx context.Context, st *stream, m *wire.Import) (answer wire.Imported, _ error) {
	if err := m.Source.Check(); err != nil || m.Source.Import == (wire.ID{}) {
		return answer, &Error{Code: wire.CodeMalformed, Message: "the source of an import needs an id and a subject", Err: err}
	}
	m.Stream = st.id
	hint := ""
	var refusal *Error
	for attempt := 0; ; attempt++ {
		cn, err := c.leader(ctx, st, m.Partition, hint)
		if err == nil {
			err = cn.callImport(ctx, m, &answer)
		}
		if err == nil {
			return answer, nil
		}
		hint = ""
		if r, ok := errors.AsType[*redirect](err); ok {
			hint = r.leader
		}
		if e, ok := errors.AsType[*Error](err); ok && e.Retriable {
			refusal = e
		}
		if errors.Is(err, ErrNotLeader) && cn != nil {
			st.clearLeader(m.Partition, cn.welcome.Node)
		}
		if errors.Is(err, ErrUnknownOutcome) { // the request is safe to repeat
			err = ErrDisconnected
		}
		if err = c.retry(ctx, attempt, repeatable, err); err != nil {
			return answer, refusal.explain(ctx, err)
		}
		if hint == "" {
			c.refreshPlaces(st, m.Partition)
		}
	}
}

func (cn *conn) callImport(ctx context.Context, m *wire.Import, answer *wire.Imported) error {
	if !cn.hasSources() {
		return &Error{
			Code:    wire.CodeUnsupported,
			Message: fmt.Sprintf("node %d (%s) is too old to remember imports", cn.welcome.Node, cn.welcome.Server),
		}
	}
	frames, err := cn.call(ctx, m.AppendTo)
	if err == nil {
		err = expect(frames, wire.OpImported)
	}
	if err != nil {
		return err
	}
	return publicError(answer.Decode(frames[0].Body))
}
