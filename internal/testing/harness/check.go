package harness

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"strings"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// Result is the result of a check.
type Result struct {
	Records  int // that the check read
	Acked    int // acknowledged before the check began
	Unacked  int // read although not acknowledged: allowed, once each
	Deleted  int // acknowledged, then deleted by retention
	Lost     int // acknowledged, but missing
	Problems []string

	digests []uint64 // of the batches of each partition, in order
}

// maxProblems is how many problems a result describes.
const maxProblems = 20

func (v *Result) problem(format string, args ...any) {
	if len(v.Problems) < maxProblems {
		v.Problems = append(v.Problems, fmt.Sprintf(format, args...))
	} else if len(v.Problems) == maxProblems {
		v.Problems = append(v.Problems, "and more")
	}
}

// Err returns nil if there were no problems.
func (v *Result) Err() error {
	if len(v.Problems) == 0 {
		return nil
	}
	return fmt.Errorf("%d records are acknowledged, %d of them are lost, and %d were read:\n  %s",
		v.Acked, v.Lost, v.Records, strings.Join(v.Problems, "\n  "))
}

// Check reads every partition of the stream, from its first offset to its high watermark, from the node at address. It
// compares the records with the journal:
//
//   - Offsets have no gaps. They begin at 0, or at the log start if the stream has a size limit.
//   - Each record that was acknowledged before the check began is at its offset.
//   - No record is there twice. The records of each producer are in order and complete, because a producer numbers what
//     it sends to a partition, and the node stores nothing before the number that precedes it.
//   - Each record was published, and is the same byte for byte.
//   - Retention has kept at least half of the size limit. This is only checked where it deleted nothing during the check.
//
// Producers may publish meanwhile. An error means that reading failed; wrong records are in the result.
func (j *Journal) Check(address string) (*Result, error) {
	before := j.snapshot() // before the high watermarks are read: they must include all of it
	r, info, err := j.openStream(address)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return j.check(r, &info, before)
}

// check reads the stream up to the high watermarks of info, and compares it with the outcomes in before.
func (j *Journal) check(r *Reader, info *wire.StreamInfo, before [][]outcome) (*Result, error) {
	v := &Result{}
	if len(info.Partitions) != int(j.Partitions) {
		v.problem("the stream has %d partitions, created with %d", len(info.Partitions), j.Partitions)
	}
	c := checker{j: j, v: v, before: before}
	for number, p := range info.Partitions {
		c.begin(uint32(number))
		if end, ok := j.Recovered[number]; ok {
			p.HighWatermark = end
		}
		if p.Start != 0 && j.MaxBytes == 0 {
			v.problem("partition %d begins at offset %d, but the stream has no retention", number, p.Start)
		}
		digest := fnv.New64a()
		r.batch = func(epoch, base uint64, bytes []byte) {
			var place [16]byte
			binary.LittleEndian.PutUint64(place[:], epoch)
			binary.LittleEndian.PutUint64(place[8:], base)
			_, _ = digest.Write(place[:])
			_, _ = digest.Write(bytes)
			c.bytes += uint64(len(bytes))
		}
		c.start = p.Start
		for c.start < p.HighWatermark {
			err := r.Each(info.ID, uint32(number), c.start, p.HighWatermark, c.record)
			var e *wire.Error
			if err == nil {
				break
			}
			if j.MaxBytes == 0 || !errors.As(err, &e) || e.Code != wire.CodeOffsetRange || e.Value <= c.start {
				return nil, err
			}
			c.start = e.Value // retention deleted records during the check
			clear(c.met)
		}
		if c.start == p.Start {
			c.kept()
		}
		c.end(p.HighWatermark)
		v.digests = append(v.digests, digest.Sum64())
	}
	return v, nil
}

// MustCheck is Check, and fails the test if there is a problem.
func (j *Journal) MustCheck(t testing.TB, address string) *Result {
	t.Helper()
	v, err := j.Check(address)
	if err == nil {
		err = v.Err()
	}
	if err != nil {
		t.Fatalf("check: %v", err)
	}
	return v
}

// CheckLast reads only the last acknowledged record of each partition, which is fast enough for every restart.
func (j *Journal) CheckLast(address string) error {
	type last struct {
		writer   *Writer
		sequence uint64
		offset   uint64
		any      bool
	}
	lasts := make([]last, j.Partitions)
	for _, w := range j.all() {
		w.mu.Lock()
		for sequence, s := range w.outcomes {
			if l := &lasts[s.partition]; s.offset != unacked && (!l.any || s.offset > l.offset) {
				*l = last{w, uint64(sequence), s.offset, true}
			}
		}
		w.mu.Unlock()
	}
	r, info, err := j.openStream(address)
	if err != nil {
		return err
	}
	defer r.Close()
	for number, l := range lasts {
		if !l.any || l.offset < info.Partitions[number].Start {
			continue
		}
		err := r.Each(info.ID, uint32(number), l.offset, l.offset+1, func(_ uint64, rec *wire.Record) error {
			var buf []byte
			want := l.writer.message(l.sequence, &buf)
			return compareRecord(rec, &want)
		})
		if err != nil {
			return fmt.Errorf("partition %d, offset %d, the last acknowledged record: %w", number, l.offset, err)
		}
	}
	return nil
}

// checker checks one partition after the other.
type checker struct {
	j      *Journal
	v      *Result
	before [][]outcome

	partition uint32
	start     uint64   // log start
	bytes     uint64   // of the batches in the partition
	next      []uint64 // by producer: the sequence that must come next
	met       []bool   // by producer: whether the partition has any of its records
	found     []int    // by producer: acknowledged records that were found
	buf       []byte
}

func (c *checker) begin(partition uint32) {
	c.partition = partition
	writers := len(c.j.all())
	c.bytes = 0
	c.next = make([]uint64, writers)
	c.met = make([]bool, writers)
	c.found = make([]int, writers)
	for n, w := range c.j.all() {
		c.next[n] = w.nextIn(partition, 0)
	}
}

// nextIn returns the first sequence, not below from, whose record belongs to the partition. If there is none, it
// returns the number of published records.
func (w *Writer) nextIn(partition uint32, from uint64) uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	for from < uint64(len(w.outcomes)) && w.outcomes[from].partition != partition {
		from++
	}
	return from
}

func (c *checker) record(offset uint64, rec *wire.Record) error {
	c.v.Records++
	writer, sequence, err := c.j.identify(rec)
	if err != nil {
		c.v.problem("partition %d, offset %d: never published: %v", c.partition, offset, err)
		return nil
	}
	want := writer.message(sequence, &c.buf)
	if err := compareRecord(rec, &want); err != nil {
		c.v.problem("partition %d, offset %d, record %d of producer %d: %v",
			c.partition, offset, sequence, writer.number, err)
		return nil
	}
	writer.mu.Lock()
	s := writer.outcomes[sequence]
	writer.mu.Unlock()
	n := writer.number
	if err := c.j.delivered(c.partition, offset, recordID{producer: n, sequence: sequence}); err != nil {
		c.v.problem("%v", err)
	}
	switch {
	case s.partition != c.partition:
		c.v.problem("partition %d, offset %d: record %d of producer %d belongs to partition %d",
			c.partition, offset, sequence, n, s.partition)
		return nil
	case s.offset != unacked && s.offset != offset:
		c.v.problem("partition %d, offset %d: record %d of producer %d was acknowledged at offset %d",
			c.partition, offset, sequence, n, s.offset)
		return nil // so that the record also counts as lost
	case sequence < c.next[n]:
		c.v.problem("partition %d, offset %d: record %d of producer %d is there twice or out of order (expected %d)",
			c.partition, offset, sequence, n, c.next[n])
		return nil
	case sequence > c.next[n] && (c.met[n] || c.start == 0): // after a log start any record may be the first
		c.v.problem("partition %d, offset %d: record %d of producer %d follows, but record %d is missing",
			c.partition, offset, sequence, n, c.next[n])
	}
	c.met[n] = true
	c.next[n] = writer.nextIn(c.partition, sequence+1)
	if int(n) < len(c.before) && sequence < uint64(len(c.before[n])) && c.before[n][sequence].offset != unacked {
		c.found[n]++
		c.before[n][sequence].offset = unacked // so that end does not count it as lost
	} else if s.offset == unacked {
		c.v.Unacked++
	}
	return nil
}

// kept checks that retention has not deleted too much.
func (c *checker) kept() {
	// half, because the size limit also counts what the node stores beside the batches.
	if c.start > 0 && c.bytes < c.j.MaxBytes/2 {
		c.v.problem("partition %d: retention left only %d bytes of batches, the limit is %d",
			c.partition, c.bytes, c.j.MaxBytes)
	}
}

// end counts the acknowledged records that are missing.
func (c *checker) end(high uint64) {
	for n, outcomes := range c.before {
		c.v.Acked += c.found[n]
		for sequence, s := range outcomes {
			if s.partition != c.partition || s.offset == unacked {
				continue
			}
			c.v.Acked++
			if s.offset < c.start {
				c.v.Deleted++
				continue
			}
			c.v.Lost++
			c.v.problem("partition %d: record %d of producer %d was acknowledged at offset %d, but is missing (high watermark %d)",
				c.partition, sequence, n, s.offset, high)
		}
	}
}

// identify finds the record in the journal by the producer and sequence in its value.
func (j *Journal) identify(rec *wire.Record) (*Writer, uint64, error) {
	v := rec.Value
	if len(v) < 20 || binary.LittleEndian.Uint64(v) != splitmix64(j.seed) {
		return nil, 0, fmt.Errorf("a value of %d bytes with subject %q does not begin with the journal's mark",
			len(v), rec.Subject)
	}
	number := binary.LittleEndian.Uint32(v[8:])
	sequence := binary.LittleEndian.Uint64(v[12:])
	writers := j.all()
	if int(number) >= len(writers) {
		return nil, 0, fmt.Errorf("it names producer %d, but there are %d", number, len(writers))
	}
	w := writers[number]
	w.mu.Lock()
	published := uint64(len(w.outcomes))
	w.mu.Unlock()
	if sequence >= published {
		return nil, 0, fmt.Errorf("it names record %d of producer %d, which published %d", sequence, number, published)
	}
	return w, sequence, nil
}

// Published checks a single record: it was published, is the same byte for byte, and is at the offset of its
// acknowledgement.
func (j *Journal) Published(offset uint64, partition uint32, rec *wire.Record) error {
	w, sequence, err := j.identify(rec)
	if err != nil {
		return fmt.Errorf("offset %d: never published: %w", offset, err)
	}
	var buf []byte
	want := w.message(sequence, &buf)
	if err := compareRecord(rec, &want); err != nil {
		return fmt.Errorf("offset %d, record %d of producer %d: %w", offset, sequence, w.number, err)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if s := w.outcomes[sequence]; s.partition != partition || s.offset != unacked && s.offset != offset {
		return fmt.Errorf("partition %d, offset %d: record %d of producer %d was acknowledged at offset %d of partition %d",
			partition, offset, sequence, w.number, s.offset, s.partition)
	}
	return nil
}

// compareRecord compares a record that was read with the published message.
func compareRecord(rec *wire.Record, want *client.Message) error {
	switch {
	case string(rec.Subject) != want.Subject:
		return fmt.Errorf("subject %q, published as %q", rec.Subject, want.Subject)
	case !bytes.Equal(rec.Key, want.Key):
		return fmt.Errorf("key %q, published as %q", rec.Key, want.Key)
	case rec.Time != want.Time.UnixMilli():
		return fmt.Errorf("time %d, published as %d", rec.Time, want.Time.UnixMilli())
	case rec.HeaderCount() != len(want.Headers):
		return fmt.Errorf("%d headers, published with %d", rec.HeaderCount(), len(want.Headers))
	case !bytes.Equal(rec.Value, want.Value):
		return fmt.Errorf("the value has %d bytes and differs from the published one of %d bytes",
			len(rec.Value), len(want.Value))
	}
	var err error
	n := 0
	rec.Headers(func(h wire.Header) bool {
		if string(h.Name) != want.Headers[n].Name || !bytes.Equal(h.Value, want.Headers[n].Value) {
			err = fmt.Errorf("header %q: %q, published as %q: %q",
				h.Name, h.Value, want.Headers[n].Name, want.Headers[n].Value)
		}
		n++
		return err == nil
	})
	return err
}
