package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
)

const (
	hintHead = 24 // Envelope | segment ID u64

	// MaxHintBytes is the size of the largest allowed hints.
	MaxHintBytes = 256 << 20
)

func hintName(dir string, id uint64) string { return join(dir, fmt.Sprintf("%020d.hint", id)) }

// SaveHints stores data of the caller beside the settled segment id, for example the keys in the segment. The caller
// then need not read the whole segment after a restart. The hints are deleted with the segment. They are not synced, so
// a crash may lose them.
func (l *Log) SaveHints(id uint64, data []byte) error {
	if len(data) > MaxHintBytes {
		return fmt.Errorf("%w: hints of %d bytes", ErrTooLarge, len(data))
	}
	s, err := l.holdSettled(id)
	if err != nil {
		return err
	}
	defer l.reading.Done()
	defer s.release()
	s.hinted.Store(true)
	return l.writeHints(hintName(l.dir, id), id, data)
}

func (l *Log) writeHints(name string, id uint64, data []byte) error {
	b := make([]byte, hintHead, hintHead+len(data))
	binary.LittleEndian.PutUint64(b[envelopeBytes:], id)
	b = append(b, data...)
	sealEnvelope(b, magicHints)
	_ = l.fs.Remove(name + tempSuffix)
	f, err := l.fs.Create(name + tempSuffix)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(b, 0)
	err = errors.Join(err, f.Close())
	if err == nil {
		err = l.fs.Rename(name+tempSuffix, name)
	}
	return err
}

// Hints returns what SaveHints stored, or ErrNotFound if that is missing or damaged.
func (l *Log) Hints(id uint64) ([]byte, error) {
	s, err := l.holdSettled(id)
	if err != nil {
		return nil, err
	}
	defer l.reading.Done()
	defer s.release()
	name := hintName(l.dir, id)
	b, err := readFile(l.fs, name, hintHead+MaxHintBytes)
	if err == nil {
		s.hinted.Store(true)
		err = openEnvelope(b, magicHints, name)
	}
	if err != nil || len(b) < hintHead || binary.LittleEndian.Uint64(b[envelopeBytes:]) != id {
		return nil, fmt.Errorf("%w: hints of segment %d", ErrNotFound, id)
	}
	return b[hintHead:], nil
}

// logHintsName is the file of SaveLogHints. Its segment ID is 0.
const logHintsName = "log.hint"

// SaveLogHints stores data of the caller about the whole log, unsynced, and replaces the data of the previous call. A
// call without data removes the hints durably. Calls must not overlap.
func (l *Log) SaveLogHints(data []byte) error {
	if len(data) > MaxHintBytes {
		return fmt.Errorf("%w: hints of %d bytes", ErrTooLarge, len(data))
	}
	l.mu.RLock()
	if l.closed {
		l.mu.RUnlock()
		return ErrClosed
	}
	l.reading.Add(1)
	l.mu.RUnlock()
	defer l.reading.Done()
	name := join(l.dir, logHintsName)
	if len(data) > 0 {
		return l.writeHints(name, 0, data)
	}
	if err := l.fs.Remove(name); err != nil && !isMissing(err) {
		return err
	}
	return l.fs.SyncDir(l.dir)
}

// LogHints returns what SaveLogHints stored, or nil if that is missing or corrupt.
func (l *Log) LogHints() []byte {
	name := join(l.dir, logHintsName)
	b, err := readFile(l.fs, name, hintHead+MaxHintBytes)
	if err != nil || len(b) < hintHead || openEnvelope(b, magicHints, name) != nil {
		return nil
	}
	return b[hintHead:]
}

// holdSettled holds a settled segment. The caller releases it, and then calls l.reading.Done.
func (l *Log) holdSettled(id uint64) (*segment, error) {
	l.mu.RLock()
	segments, err := l.settledLocked([]SettledSegment{{ID: id}})
	if err != nil {
		l.mu.RUnlock()
		return nil, err
	}
	l.reading.Add(1)
	l.mu.RUnlock()
	if err := segments[0].hold(); err != nil {
		l.reading.Done()
		if errors.Is(err, errGone) {
			err = errReplaced
		}
		return nil, err
	}
	return segments[0], nil
}
