package mirror

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/backup/keycopy"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

// ErrDeletedKeys means that the mirror of a KV bucket may have missed tombstones, so the target has keys that the
// source lacks. The mirror does not erase those keys, because a copy must survive a mistaken purge. Run continues,
// since stopping would remove no key either.
var ErrDeletedKeys = errors.New("the target has keys that the source has deleted")

const (
	// After a comparison of the keys, Run waits for keysPause, or for keysPauseFactor times as long as it took.
	keysPause       = 10 * time.Second
	keysPauseFactor = 20
	// keysPasses is how often a comparison continues to the source's new end, to find keys that were updated meanwhile.
	keysPasses = 4
	// namedKeys is how many keys an error lists.
	namedKeys = 20
)

// keyComparison is the state of checkKeys.
type keyComparison struct {
	agree atomic.Bool // the last comparison found no difference, and the mirror has passed no offset gap since
	due   time.Time   // the earliest time for the next comparison
	err   error       // the result of the last comparison
}

// checkKeys compares the keys of a bucket if the mirror has just started, or has passed an offset gap. Between two
// comparisons it returns the last result. Errors: ErrDeletedKeys.
func (m *Mirror) checkKeys(ctx context.Context) error {
	began := time.Now()
	if m.targetStream.KeepLatest == 0 || m.keys.agree.Load() || began.Before(m.keys.due) {
		return m.keys.err
	}
	switch keys, err := m.deletedKeys(ctx); {
	case err != nil:
		// Do not wrap err. It may be permanent, as for lost records, but these are copied already, so the mirror continues.
		m.keys.err = fmt.Errorf("the keys could not be compared: %s", err.Error())
		m.keys.due = time.Now().Add(keysPause + time.Since(began))
		return m.keys.err
	case len(keys) > 0:
		m.keys.err = deletedKeysError(m.Name, keys)
	default:
		m.keys.err = nil
		m.keys.agree.Store(true)
	}
	m.keys.due = time.Now().Add(max(keysPause, keysPauseFactor*time.Since(began)))
	return m.keys.err
}

func deletedKeysError(stream string, keys []keycopy.Key) error {
	flag := "--key"
	names := ""
	if keys[0].IsSubject {
		flag = "--subject"
	}
	for _, key := range keys[:min(len(keys), namedKeys)] {
		names += fmt.Sprintf("%q, ", key.Name)
	}
	return fmt.Errorf("%w: %s%s in all. No tombstone is left to copy, so erase each at the target with "+
		"`tidewire stream purge %s %s KEY`, or delete the stream there and mirror it again",
		ErrDeletedKeys, names, prose.Plural(len(keys), "key"), stream, flag)
}

// deletedKeys returns the keys that the target has and the source has deleted. It reads the entire target. If an
// offset gap follows a value there, a tombstone may be missing, so it reads the entire source too.
func (m *Mirror) deletedKeys(ctx context.Context) (keys []keycopy.Key, err error) {
	source := m.sourceStream
	check := keycopy.New(len(source.Ranges), m.targetStream.Retention.GetMaxAge().AsDuration())
	for i := range source.Ranges {
		c := &copier{Mirror: m, number: i, id: m.targetStream.Id}
		if err := c.fetchTargetEnd(ctx); err != nil { // this also brings the target's log up to date
			return nil, err
		}
		if err := c.scan(c.targetReader(ctx), Range{End: c.targetEnd}, check.Copied); err != nil {
			return nil, err
		}
	}
	if !check.Suspect() {
		return nil, nil
	}
	readTo := make([]uint64, len(source.Ranges)) // for each partition of the source
	// A key that changes during the scan may have its only value beyond the end that was read. So read on to the new
	// end, a few times, before a key counts as deleted.
	for range keysPasses {
		source, err = m.Source.Describe(ctx)
		if err != nil {
			return nil, atSource(err)
		}
		if source.Origin != m.sourceStream.Origin || len(source.Ranges) != len(readTo) {
			return nil, errors.New("the stream has changed at the source meanwhile")
		}
		for i, r := range source.Ranges {
			c := &copier{Mirror: m, number: i}
			unread := Range{Start: max(readTo[i], r.Start), End: r.End}
			if err := c.scan(c.sourceReader(ctx, source), unread, check.Confirm); err != nil {
				return nil, err
			}
			readTo[i] = r.End
		}
		keys = check.Unconfirmed(time.Now().Add(expirySlack))
		if len(keys) == 0 {
			return nil, nil
		}
	}
	if nats, is := m.Source.(*natsSource); is {
		keys, err = nats.keysWithoutMessage(ctx, keys)
	}
	return keys, atSource(err)
}

// scan reads the range r of the partition, and calls take with the result of each read.
func (c *copier) scan(read reader, r Range, take func(partition int, runs []wire.Run, from, next uint64) error) error {
	for at := r.Start; at < r.End; {
		runs, next, err := read(at, r.End)
		if err != nil {
			return err
		}
		if next <= at {
			return fmt.Errorf("reading does not get beyond offset %d", at)
		}
		if err := take(c.number, runs, at, next); err != nil {
			return err
		}
		at = next
	}
	return nil
}

// keysWithoutMessage asks the NATS server for each key, and returns those that have no message. A scan is not
// enough: the server removes a replaced value at once, so a scan may never reach a key that changes often.
func (s *natsSource) keysWithoutMessage(ctx context.Context, keys []keycopy.Key) (absent []keycopy.Key, err error) {
	for _, key := range keys {
		err := s.ask(ctx, "STREAM.MSG.GET."+s.name, map[string]string{"last_by_subj": key.Name}, &struct{}{})
		if e, ok := errors.AsType[*apiError](err); ok && e.Number == noMessage {
			absent = append(absent, key)
		} else if err != nil {
			return nil, err
		}
	}
	return absent, nil
}
