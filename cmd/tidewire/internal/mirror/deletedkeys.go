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

// ErrDeletedKeys means that the mirror of a KV bucket may have missed tombstones. It does not erase those keys, because a
// copy must survive a mistaken purge. Run continues, since stopping would remove no key either.
var ErrDeletedKeys = errors.New("the target has keys that the source has deleted")

const (
	// After a comparison of the keys, Run waits for keysPause, or for keysPauseFactor times as long as it took.
	keysPause       = 10 * time.Second
	keysPauseFactor = 20
	// keysPasses is how often a comparison reads on to the new end of the source, where changed keys have moved.
	keysPasses = 4
	namedKeys  = 20 // in an error
)

// keyComparison is the state of checkKeys.
type keyComparison struct {
	agree atomic.Bool // the last one has found no difference, and no gap was copied since
	due   time.Time
	err   error
}

// checkKeys compares the keys of a bucket if the mirror has just started, or has passed an offset gap. Between two
// comparisons it returns the last result. Errors: ErrDeletedKeys.
func (m *Mirror) checkKeys(ctx context.Context) error {
	began := time.Now()
	if m.target.KeepLatest == 0 || m.keys.agree.Load() || began.Before(m.keys.due) {
		return m.keys.err
	}
	switch keys, err := m.deletedKeys(ctx); {
	case err != nil: // not wrapped: a loss among the records that are copied already must not end the mirror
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
	flag, names := "--key", ""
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

// deletedKeys reads all of the target. If that has a gap after a value, it reads all of the source too.
func (m *Mirror) deletedKeys(ctx context.Context) (keys []keycopy.Key, err error) {
	source := m.source
	check := keycopy.New(len(source.Ranges), m.target.Retention.GetMaxAge().AsDuration())
	for i := range source.Ranges {
		c := &copier{Mirror: m, number: i, id: m.target.Id}
		if err := c.send(ctx, nil, 0, 0); err != nil { // then its log shows what it holds
			return nil, err
		}
		if err := c.scan(c.targetReader(ctx), Range{End: c.at}, check.Copied); err != nil {
			return nil, err
		}
	}
	if !check.Suspect() {
		return nil, nil
	}
	read := make([]uint64, len(source.Ranges))
	for range keysPasses {
		if source, err = m.Source.Describe(ctx); err != nil {
			return nil, atSource(err)
		}
		if source.Origin != m.source.Origin || len(source.Ranges) != len(read) {
			return nil, errors.New("the stream has changed at the source meanwhile")
		}
		for i, r := range source.Ranges {
			c := &copier{Mirror: m, number: i}
			if err := c.scan(c.sourceReader(ctx, source), Range{max(read[i], r.Start), r.End}, check.Confirm); err != nil {
				return nil, err
			}
			read[i] = r.End
		}
		keys = check.Unconfirmed(time.Now().Add(expirySlack))
		if len(keys) == 0 {
			return nil, nil
		}
	}
	if nats, is := m.Source.(*natsSource); is {
		keys, err = nats.absent(ctx, keys)
	}
	return keys, atSource(err)
}

// scan gives the records in a range of the partition to take.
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

// absent returns the keys that have no message. A NATS server removes a replaced value at once, so a scan may never reach
// a key that changes often.
func (s *natsSource) absent(ctx context.Context, keys []keycopy.Key) (absent []keycopy.Key, err error) {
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
