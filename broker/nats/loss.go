package nats

import (
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/index"
	"github.com/tidewire/tidewire/broker/nats/internal/protocol"
)

// Loss is Count records in [Start, End) that retention has deleted before a consumer came to them.
type Loss struct{ Start, End, Count uint64 }

// LossLog is a Log that remembers what durable consumers have lost.
type LossLog interface {
	// Lose finishes all records below lost.End and counts the loss. It also notes that a client knows of the losses below told.
	Lose(name string, id uint64, lost Loss, told uint64) error
}

// takeMissedLocked takes over what the cursor has missed. The caller holds stream.mu.
func (k *consumer) takeMissedLocked() {
	if missed := k.cursor.Missed; missed.Count > 0 {
		k.cursor.Missed = index.Loss{}
		k.untold.Add(missed)
		k.progress.lost.Add(missed)
		k.progress.changed(time.Now())
	}
}

// passLost returns the error of reading a record, or nil if the record is lost on all replicas. Then the next message tells the client.
func (k *consumer) passLost(offset uint64, err error) error {
	if !errors.Is(err, ErrLost) {
		return err
	}
	k.untold.Add(index.Loss{Start: offset, End: offset + 1, Count: 1})
	return nil
}

// followRetention keeps the stored position at the start of the stream or above. Otherwise records that the filter has left out would count as lost
// after a restart.
func (k *consumer) followRetention(now time.Time) {
	k.stream.mu.Lock()
	defer k.stream.mu.Unlock()
	k.takeMissedLocked()
	if x, p := k.stream.index, &k.progress; x.Deleted > p.floor {
		if p.floor = x.Deleted; k.cursor.Left == 0 && len(k.pending) == 0 {
			p.floor = max(p.floor, x.Next)
		}
		p.changed(now)
	}
}

// withMissed adds the header that tells of lost records, if there are any. It has the first and the last sequence.
func (k *consumer) withMissed(head []byte) []byte {
	k.stream.mu.Lock()
	k.takeMissedLocked()
	k.stream.mu.Unlock()
	if k.untold.Start >= k.untold.End {
		return head
	}
	return protocol.WithHeader(head, protocol.MissedHeader, fmt.Sprintf("%d-%d", sequence(k.untold.Start), sequence(k.untold.End-1)))
}

// toldMissed notes that a client has got the message with that header.
func (k *consumer) toldMissed(now time.Time) {
	if k.untold.Start < k.untold.End {
		k.progress.told, k.untold = k.untold.End, index.Loss{}
		k.progress.changed(now)
	}
}
