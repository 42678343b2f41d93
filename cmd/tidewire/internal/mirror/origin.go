package mirror

import (
	"bytes"
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/internal/record/offsets"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// An origin is a string that identifies a source stream. The target stores it, so that the mirror notices when the
// source was deleted and created again under the same name.

// jetStreamOrigin is the prefix of a JetStream stream's origin. The creation time follows, since the stream has no
// id.
const jetStreamOrigin = "JetStream, created "

// origin returns the last origin of the source that the mirror has accepted.
func (m *Mirror) origin() string {
	if m.sourceStream != nil {
		return m.sourceStream.Origin
	}
	return m.targetStream.Mirror.Origin
}

// checkOrigin returns ErrAnew unless st is the stream that the target is a copy of.
//
// After a restart, nats-server can report another creation time for the same stream (its issue 8470). The mirror
// then compares messages. The server timestamps each message, so no message of a recreated stream has both the
// sequence and the time of an old one. Without such evidence the mirror stops, because it could mix two streams.
func (m *Mirror) checkOrigin(ctx context.Context, st *Stream) error {
	last := m.sourceStream
	known := m.origin()
	sameLastTime := last != nil && st.LastTime > 0 && st.LastTime == last.LastTime
	switch {
	case st.Origin == known || st.Origin == m.targetStream.Mirror.Origin: // another process may have accepted it
		return nil
	case st.JetStream == nil || !strings.HasPrefix(known, jetStreamOrigin):
		// Only JetStream can report another origin for the same stream.
		return ErrAnew
	case sameLastTime && st.Ranges[0].End == last.Ranges[0].End:
		return nil // this also works for a drained work queue, of which neither side has a record
	}
	// A call without records only asks for the end offset.
	copied, err := m.streams().RestoreRecords(ctx, &adminv1.RestoreRecordsRequest{Id: m.targetStream.Id})
	if err != nil {
		return atTarget(err)
	}
	if copied.EndOffset > 0 {
		c := &copier{Mirror: m, id: m.targetStream.Id, targetEnd: copied.EndOffset}
		return c.findCommonRecord(ctx, st)
	}
	// The target has no record to compare. Accept the source only if its address and settings are unchanged.
	if m.SourceAddress != m.targetStream.Mirror.Source || digest(st) != m.targetStream.Mirror.Settings {
		return ErrAnew
	}
	m.note("origin", "the source reports another creation time, and may be a new stream; "+
		"the mirror follows it, because it has copied nothing yet")
	return nil
}

// storeOrigin stores an accepted origin at the target. At the next start, the evidence for it may be gone.
func (m *Mirror) storeOrigin(ctx context.Context) error {
	origin := m.origin()
	if origin == m.targetStream.Mirror.Origin || origin == m.refusedOrigin {
		return nil
	}
	err := m.change(ctx, &adminv1.Stream{Mirror: &adminv1.Mirror{Origin: origin}}, "mirror.origin")
	if status.Code(err) != codes.PermissionDenied {
		return err
	}
	m.refusedOrigin = origin
	m.note("refused origin", "the source reports another creation time, which cannot be stored, "+
		"so the next start compares messages again: %v", err)
	return nil
}

// findCommonRecord checks that the source st and the target share a record, which proves that they are the same
// stream. It searches backwards from the end, in windows that double in size. It returns ErrAnew if it finds no
// common record, or if any records that it compares differ.
func (c *copier) findCommonRecord(ctx context.Context, st *Stream) error {
	ranges, _, err := c.Target.ranges(ctx, c.targetStream)
	if err != nil {
		return atTarget(err)
	}
	source := st.Ranges[0]
	if source.End > 0 && source.End <= c.targetEnd { // the source knows the time of its last message even after removing it
		switch ours, err := c.copyAt(ctx, source.End-1); {
		case err != nil:
			return err
		case ours != nil && ours.Time == st.LastTime:
			return nil
		case ours != nil && ours.Time < st.LastTime: // an earlier time may be that of the last message that is left
			return ErrAnew
		}
	}
	start := max(source.Start, ranges[0].Start)
	end := min(source.End, c.targetEnd)
	for width := uint64(1); start < end; width *= 2 {
		from := end - min(width, end-start)
		found := false
		window := offsets.Set{{Start: from, End: end}}
		err := eachRecord(window, c.sourceReader(ctx, st), func(offset uint64, theirs *wire.Record) error {
			switch ours, err := c.copyAt(ctx, offset); {
			case err != nil || ours == nil:
				return err
			case ours.Time == theirs.Time &&
				bytes.Equal(ours.Subject, theirs.Subject) &&
				bytes.Equal(ours.Value, theirs.Value):
				found = true // a later record can still differ
				return nil
			}
			return ErrAnew
		})
		if err != nil || found {
			return err
		}
		end = from
	}
	return fmt.Errorf("%w, as far as the mirror can tell: it has another creation time, and none of the copied messages",
		ErrAnew)
}

// copyAt returns the record of the target at an offset, or nil.
func (c *copier) copyAt(ctx context.Context, offset uint64) (found *wire.Record, err error) {
	err = eachRecord(offsets.Set{{Start: offset, End: offset + 1}}, c.targetReader(ctx),
		func(_ uint64, r *wire.Record) error {
			found = new(*r)
			return nil
		})
	return found, err
}
