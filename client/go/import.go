package client

import (
	"context"
	"errors"
	"fmt"

	"github.com/tidewire/tidewire/proto/wire"
)

// ImportProgress says how far an import has come in one partition.
type ImportProgress struct {
	Finished uint64 // all sequences below it that belong into the partition have their ack
	Digest   []byte // describes the finished input, so that a rerun can tell another one; at most wire.MaxDigest bytes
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
func (c *Client) Import(ctx context.Context, stream string, partition uint32, source wire.Source) (all Imported, _ error) {
	m := wire.Import{Partition: partition, Source: source}
	for {
		page, err := c.callImport(ctx, stream, &m)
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

// FinishImport stores the progress of an import in a partition, unless that has as much already. It returns the
// progress that the partition has then. The errors are those of Import.
func (c *Client) FinishImport(
	ctx context.Context, stream string, partition uint32, source wire.Source, progress ImportProgress,
) (ImportProgress, error) {
	if len(progress.Digest) > wire.MaxDigest {
		return ImportProgress{}, publicError(
			&wire.TooLargeError{What: "digest", Size: uint64(len(progress.Digest)), Limit: wire.MaxDigest})
	}
	page, err := c.callImport(ctx, stream, &wire.Import{
		Partition: partition,
		Source:    source,
		Finished:  progress.Finished,
		Digest:    progress.Digest,
		From:      wire.MaxSequence,
	})
	return ImportProgress{Finished: page.Finished, Digest: page.Digest}, err
}

// callImport sends an IMPORT to the leader of its partition, and repeats it after a lost connection or an election.
func (c *Client) callImport(ctx context.Context, stream string, m *wire.Import) (answer wire.Imported, _ error) {
	if err := m.Source.Check(); err != nil || m.Source.Import == (wire.ID{}) {
		return answer, &Error{Code: wire.CodeMalformed, Message: "the source of an import needs an id and a subject", Err: err}
	}
	st, err := c.streamByName(ctx, stream)
	if err != nil {
		return answer, err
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
