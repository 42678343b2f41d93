package catalog

import (
	"cmp"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// A stream moves between two clusters through these roles:
//
//	ordinary  -> ReadOnly   a planned move or a failback stops it; it can become ordinary again
//	ReadOnly  -> standby    a Mirror of the stream that has taken over
//	standby   -> ordinary   a promotion, which leaves a Fork

// Mirror says which stream a mirror follows. The command that copies the records chooses the texts, and the cluster
// does not read them.
type Mirror struct {
	Source   string `json:"source"`   // where that stream is, for people
	Origin   string `json:"origin"`   // changes if that stream is recreated
	Settings string `json:"settings"` // a digest of its settings when the mirror began

	Standby    bool   `json:"standby,omitempty"`    // its consumers are copies of the source's, which no client may use
	Generation uint64 `json:"generation,omitempty"` // see Fork
}

// maxMirror is how long the texts of a Mirror may be together, in bytes.
const maxMirror = 2 << 10

func (m *Mirror) validate(stream string) error {
	if size := len(m.Source) + len(m.Origin) + len(m.Settings); size > maxMirror {
		return &StreamError{
			Stream: stream,
			Limit:  maxMirror,
			Detail: fmt.Sprintf("the description of its source has %d bytes, limit %d", size, maxMirror),
			reason: ErrLimit,
		}
	}
	return nil
}

// Fork records where a promoted stream has diverged from its source.
type Fork struct {
	Origin string `json:"origin"` // of that source
	// Generation counts the promotions in the history of the stream. Of two related streams, the higher one has taken
	// over.
	Generation uint64 `json:"generation"`
	// Ends has an offset for each partition, below which all records came from the source. It is 0 if the leader did not
	// answer, and a mirror that still ran may have added more.
	Ends      []uint64 `json:"ends"`
	Deletions []uint64 `json:"deletions"` // erase.State.Deletions of each partition at that time
}

// ReadOnly says that a stream takes no records, because another cluster takes over. Its consumers get no more records.
type ReadOnly struct {
	MovesTo string `json:"moves_to"`           // that cluster, for people
	Drains  bool   `json:"draining,omitempty"` // consumers can still ack and commit
}

// FromBackup reports whether the stream is being restored from a backup. Retention deletes nothing meanwhile.
func (s *Stream) FromBackup() bool { return s.Restoring && s.Mirror == nil }

// Standby reports whether the stream is a mirror that waits for a failover.
func (s *Stream) Standby() bool { return s.Mirror != nil && s.Mirror.Standby }

// HoldsCopies reports whether the partitions have copies of consumers, which the catalog imports only after the restore
// or the promotion. Until then they do not follow the catalog, and do not expire.
func (s *Stream) HoldsCopies() bool { return s.FromBackup() || s.Standby() }

// Frozen reports whether the stream is read-only for consumers too.
func (s *Stream) Frozen() bool { return s.ReadOnly != nil && !s.ReadOnly.Drains }

// RefusesRecords returns the error for publishers of a stream that another cluster writes; nil for other streams.
func (s *Stream) RefusesRecords() error {
	switch {
	case s.ReadOnly != nil:
		return s.readOnlyError("is read-only, because it moves to %s: use that cluster", s.ReadOnly.MovesTo)
	case s.Standby():
		return s.readOnlyError(
			"is a read-only standby of %s: use that cluster, or fail over with `tidewire mirror promote --all`",
			s.Mirror.Source)
	case s.Mirror != nil:
		return s.readOnlyError(
			"is a mirror, and takes no publishes: publish at its source, or end the mirror with `tidewire mirror promote`")
	}
	return nil
}

// RefusesConsumers returns why no client may join, ack or commit in the stream, or nil.
func (s *Stream) RefusesConsumers() error {
	switch {
	case s.Frozen(), s.Standby():
		return s.RefusesRecords()
	case s.FromBackup():
		return &wire.Error{
			Code:       wire.CodeUndecided,
			Bits:       wire.ErrorRetriable,
			RetryAfter: time.Second / 2,
			Message: fmt.Sprintf("stream %q is being restored from a backup, and its consumers wait until that is done",
				s.Name),
		}
	}
	return nil
}

// readOnlyError is not retriable, because nobody knows whether the stream will ever take writes again.
func (s *Stream) readOnlyError(format string, args ...any) error {
	return &wire.Error{
		Code:    wire.CodeUnsupported,
		Stream:  s.Name,
		Detail:  wire.DetailReadOnly,
		Message: fmt.Sprintf("stream %q ", s.Name) + fmt.Sprintf(format, args...),
	}
}

func (u *StreamUpdate) validateRole(name string) error {
	switch {
	case u.ReadOnly != nil && len(u.ReadOnly.MovesTo) > maxMirror:
		return &StreamError{
			Stream: name,
			Limit:  maxMirror,
			Detail: fmt.Sprintf("the place to which it moves has more than %d bytes", maxMirror),
			reason: ErrLimit,
		}
	case u.Standby != nil:
		return u.Standby.validate(name)
	}
	return nil
}

// changeRole applies the part of an update that concerns mirrors to a stream that is not published.
func (s *Stream) changeRole(u *StreamUpdate) error {
	switch {
	case u.ReadOnly != nil && s.Restoring:
		return &StreamError{
			Stream: s.Name,
			Detail: "cannot become read-only: a mirror or a restore still fills it",
			reason: ErrUnsupported,
		}
	case u.Standby != nil && s.Mirror == nil && !s.Frozen():
		return &StreamError{
			Stream: s.Name,
			Detail: "takes writes, so it cannot become a standby: make it read-only first",
			reason: ErrUnsupported,
		}
	case u.Standby != nil:
		s.Restoring = true
		s.Mirror = u.Standby
		s.ReadOnly = nil
		s.Fork = nil
	case u.Restored:
		s.Restoring = false
		s.Mirror = nil
		s.Fork = cmp.Or(u.Fork, s.Fork)
	case u.ReadOnly != nil || u.Writable:
		s.ReadOnly = u.ReadOnly
	}
	return nil
}
