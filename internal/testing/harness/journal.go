package harness

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// Journal notes which records of one stream were published, and where each was acknowledged. It is in the test process,
// so no fault of a node can change it.
//
// The journal does not store the records, because each is a function of seed, producer and sequence. The value of a
// record begins with a mark, the producer and the sequence:
//
//	0      8      12         20
//	+------+------+----------+-- ... --+
//	| Mark | Prod | Sequence | filler  |   little-endian; Mark is a function of the seed
//	+------+------+----------+-- ... --+
type Journal struct {
	// Set these before NewStream.

	Stream     string
	Partitions uint32
	MaxBytes   uint64          // size limit of each partition; 0: none
	Replicas   int             // of each partition; more than half must acknowledge. 0: the node's default, and no check
	Dial       client.DialFunc // connects to nodes. Default: from the network of this process

	// Recovered has the end of the records of each partition that has skipped offsets and has had no publish since.
	Recovered map[int]uint64

	seed uint64

	mu       sync.Mutex
	writers  []*Writer
	failures []error // see Failures
	waiting  chan struct{}

	leaders    []leaders       // by partition
	ackedEnds  []atomic.Uint64 // by partition: the offset after the last acknowledged record
	deliveries deliveries

	acks   atomic.Int64
	target atomic.Int64 // AwaitAcks waits until acks has this value; MaxInt64 if it does not wait
}

// Writer is the part of the journal for one producer. It numbers the producer's records from 0, without gaps.
type Writer struct {
	journal *Journal
	number  uint32
	mixed   bool // its records have several subjects, so that its batches are mixed
	subject string
	value   []byte // buffer of Next

	mu       sync.Mutex
	outcomes []outcome // by sequence
}

// outcome says where a record was acknowledged.
type outcome struct {
	offset    uint64 // or unacked
	partition uint32
}

const unacked = math.MaxUint64

// NewJournal makes an empty journal for a stream that captures NAME and NAME.>.
func NewJournal(seed uint64, stream string, partitions uint32) *Journal {
	j := &Journal{
		Stream:     stream,
		Partitions: partitions,
		Dial:       dialDirectly,
		seed:       seed,
		ackedEnds:  make([]atomic.Uint64, partitions),
		leaders:    make([]leaders, partitions),
	}
	j.deliveries.partitions = make([][]delivery, partitions)
	j.target.Store(math.MaxInt64)
	return j
}

// Writer adds a producer. Every third producer uses several subjects.
func (j *Journal) Writer() *Writer {
	j.mu.Lock()
	defer j.mu.Unlock()
	n := len(j.writers)
	w := &Writer{journal: j, number: uint32(n), mixed: n%3 == 2, subject: fmt.Sprintf("%s.p%d", j.Stream, n)}
	j.writers = append(j.writers, w)
	return w
}

// Next returns the producer's next record. Its bytes are valid until the next call.
func (w *Writer) Next() (sequence uint64, m client.Message) {
	w.mu.Lock()
	sequence = uint64(len(w.outcomes))
	w.mu.Unlock()
	m = w.message(sequence, &w.value)
	w.mu.Lock()
	w.outcomes = append(w.outcomes, outcome{
		offset:    unacked,
		partition: wire.PartitionOf(m.Subject, m.Key, w.journal.Partitions),
	})
	w.mu.Unlock()
	return sequence, m
}

// message makes the record with the given sequence. Its value is in *buf, which message replaces if it is too small.
func (w *Writer) message(sequence uint64, buf *[]byte) client.Message {
	state := splitmix64(w.journal.seed ^ uint64(w.number)<<48 ^ sequence)
	size := 20 + int(state%200)
	switch n := state >> 32 % 4096; {
	case n == 0:
		size = 300 << 10 // above the client's default batch size, so the record is alone in its batch
	case n < 8:
		size = 32 << 10
	case n < 64:
		size = 2 << 10
	case n < 80:
		size = 20
	}
	step := splitmix64
	if w.number%4 == 3 { // the records of this producer can be compressed
		step = func(x uint64) uint64 { return x }
	}
	if cap(*buf) < size+8 {
		*buf = make([]byte, size+8)
	}
	b := (*buf)[:size+8]
	binary.LittleEndian.PutUint64(b, splitmix64(w.journal.seed))
	binary.LittleEndian.PutUint32(b[8:], w.number)
	binary.LittleEndian.PutUint64(b[12:], sequence)
	for at := 20; at < size; at += 8 {
		state = step(state)
		binary.LittleEndian.PutUint64(b[at:], state)
	}
	*buf = b
	m := client.Message{Subject: w.subject, Value: b[:size], Time: time.UnixMilli(1_700_000_000_000 + int64(sequence))}
	if w.mixed {
		m.Subject += "." + strconv.FormatUint(sequence%5, 10)
	}
	if sequence%4 != 0 {
		m.Key = strconv.AppendUint([]byte{'k'}, sequence%11, 10)
	}
	if sequence%32 == 0 {
		m.Headers = []client.Header{{Name: "sequence", Value: strconv.AppendUint(nil, sequence, 10)}}
	}
	return m
}

// splitmix64 is one step of the generator (Steele, Lea, Flood, "Fast splittable pseudorandom number generators", 2014).
func splitmix64(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// Complete notes whether a record was acknowledged, and where. It is the callback for PublishAsync.
func (w *Writer) Complete(sequence uint64, ack client.Ack, err error) {
	j := w.journal
	if err != nil {
		j.fail(fmt.Errorf("producer %d, record %d: %w", w.number, sequence, err))
		return
	}
	w.mu.Lock()
	s := &w.outcomes[sequence]
	switch {
	case s.offset != unacked:
		err = fmt.Errorf("producer %d, record %d: acknowledged twice, at offsets %d and %d",
			w.number, sequence, s.offset, ack.Offset)
	case ack.Stream != j.Stream || ack.Partition != s.partition:
		err = fmt.Errorf("producer %d, record %d: acknowledged in %s/%d, but it belongs to %s/%d",
			w.number, sequence, ack.Stream, ack.Partition, j.Stream, s.partition)
	case ack.Quorum < 1 || ack.Voters < ack.Quorum || ack.Epoch == 0:
		err = fmt.Errorf("producer %d, record %d: an acknowledgement without a quorum: %v", w.number, sequence, ack)
	case j.Replicas > 0 && (ack.Voters != j.Replicas || ack.Quorum <= j.Replicas/2):
		err = fmt.Errorf("producer %d, record %d: acknowledged on %d of %d voters, but the partition has %d replicas",
			w.number, sequence, ack.Quorum, ack.Voters, j.Replicas)
	default:
		s.offset = ack.Offset
		j.noteLeader(ack)
	}
	w.mu.Unlock()
	if err != nil {
		j.fail(err)
		return
	}
	if j.acks.Add(1) >= j.target.Load() {
		j.wake()
	}
}

// leaders is what the acknowledgements of a partition say about its leaders.
type leaders struct {
	mu      sync.Mutex
	epoch   uint64
	last    time.Time       // when the last acknowledgement came
	outages []time.Duration // from the last acknowledgement of a leader to the first of the next
}

// noteLeader notes the leader that acknowledged a record.
func (j *Journal) noteLeader(ack client.Ack) {
	now := time.Now()
	l := &j.leaders[ack.Partition]
	l.mu.Lock()
	defer l.mu.Unlock()
	if ack.Epoch > l.epoch {
		if l.epoch > 0 {
			l.outages = append(l.outages, now.Sub(l.last))
		}
		l.epoch = ack.Epoch
	}
	if ack.Epoch == l.epoch {
		l.last = now
	}
	if end := &j.ackedEnds[ack.Partition]; end.Load() <= ack.Offset {
		end.Store(ack.Offset + 1)
	}
}

// Outages returns how long producers waited whenever the leader of a partition changed: from the last acknowledgement
// of the old leader to the first of the new one. The shortest comes first.
func (j *Journal) Outages() (all []time.Duration) {
	for i := range j.leaders {
		l := &j.leaders[i]
		l.mu.Lock()
		all = append(all, l.outages...)
		l.mu.Unlock()
	}
	slices.Sort(all)
	return all
}

func (j *Journal) fail(err error) {
	j.mu.Lock()
	j.failures = append(j.failures, err)
	j.mu.Unlock()
	j.wake()
}

func (j *Journal) wake() {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.waiting != nil {
		close(j.waiting)
		j.waiting = nil
		j.target.Store(math.MaxInt64)
	}
}

// Acks returns how many records are acknowledged.
func (j *Journal) Acks() int64 { return j.acks.Load() }

// Submitted returns how many records the test has given to clients.
func (j *Journal) Submitted() (n int64) {
	for _, w := range j.all() {
		w.mu.Lock()
		n += int64(len(w.outcomes))
		w.mu.Unlock()
	}
	return n
}

func (j *Journal) all() []*Writer {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.writers[:len(j.writers):len(j.writers)]
}

// Failures returns the errors of publishes, and acknowledgements that contradict each other.
func (j *Journal) Failures() []error {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.failures[:len(j.failures):len(j.failures)]
}

// AwaitAcks waits until n records are acknowledged. It returns an error if a publish fails, if stop is closed (for
// example because the node has ended), or after the timeout. Only one goroutine may wait at a time.
func (j *Journal) AwaitAcks(n int64, stop <-chan struct{}, limit time.Duration) error {
	timeout := time.NewTimer(limit)
	defer timeout.Stop()
	for {
		j.mu.Lock()
		if len(j.failures) > 0 {
			defer j.mu.Unlock()
			return fmt.Errorf("waiting for %d acknowledgements: %w", n, j.failures[0])
		}
		wake := make(chan struct{})
		j.waiting = wake
		j.mu.Unlock()
		j.target.Store(n)
		if j.acks.Load() >= n {
			return nil
		}
		select {
		case <-wake:
		case <-stop:
			return fmt.Errorf("the node ended after %d of %d acknowledgements", j.acks.Load(), n)
		case <-timeout.C:
			return fmt.Errorf("%d of %d acknowledgements within %v (%d records were given to clients)",
				j.acks.Load(), n, limit, j.Submitted())
		}
	}
}

// snapshot copies the outcomes of all producers.
func (j *Journal) snapshot() (outcomes [][]outcome) {
	for _, w := range j.all() {
		w.mu.Lock()
		outcomes = append(outcomes, append([]outcome(nil), w.outcomes...))
		w.mu.Unlock()
	}
	return outcomes
}
