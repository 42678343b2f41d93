package client

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/proto/wire"
)

// batch is one batch that a producer publishes, with its state from the first record until the node's answer.
type batch struct {
	buf           []byte // a PUBLISH frame: space for its header, then the batch
	first         uint64 // sequence of the first record
	count         uint32
	cost          int64  // bytes of the budget that it uses
	number        uint64 // counts the batches of a producer, for Flush
	shift         uint64 // how many earlier records were dropped; first must fall by this number before it is sent
	takenBackCost int64  // cost of the records in buf whose callers have withdrawn them (takeback.go)

	sentAt time.Time // set only if the round trip is long; see pipeline
	began  time.Time // when its first record was added; zero without WithAckFunc

	wasSent     bool // given to a connection at least once
	resend      bool // refused for the moment: must be sent again
	finished    bool // acknowledged or failed; it leaves the queue once it is at the front
	maybeStored bool // it was sent, and no answer has said whether it is stored

	publishers []*link.Publisher // in a shared client (see Client.shared): the callers whose records it has
	stalledFor time.Duration     // in a shared client: how long it has waited while its partition was stalled

	drops int // how often refused records were removed from it

	compress  bool // a record asks for it
	allOrNone bool // all records are stored, or none (PublishAll)
	placed    bool // a record has a Placement

	conditions     *wire.Conditions // nil for ordinary records; the field Skipped is not used here
	conditionBytes int              // encoded size of the conditions when it was last sent

	waits []completion // calls of Publish
	calls []completion // callbacks of PublishAsync
}

// size returns the bytes of the body of its PUBLISH.
func (b *batch) size() int { return len(b.buf) - wire.HeaderBytes + b.conditionBytes }

// inFlightBytes returns the bytes that count against the node's in-flight limit for the connection. The node reserves
// memory for a large batch separately (see ANNOUNCE), so such a batch counts as a single byte.
func (b *batch) inFlightBytes() int {
	if b.large() {
		return 1
	}
	return b.size()
}

// putHeader writes the frame header into buf, unless buf already has that header.
//
// Skipping the write avoids a false report by the race detector when a batch is sent again. The kernel has read the
// batch before the node can refuse it, but the detector notes that read only after the system call.
func (b *batch) putHeader(corr uint32) {
	var header [wire.HeaderBytes]byte
	wire.PutPublishHeader(header[:], corr, b.size())
	if header != [wire.HeaderBytes]byte(b.buf) {
		copy(b.buf, header[:])
	}
}

// batches keeps batches and their buffers for reuse. Each client has its own:
// after Close, an outbox of the client may still use a batch that has failed.
type batches struct{ pool sync.Pool }

func (p *batches) get() *batch {
	if b, ok := p.pool.Get().(*batch); ok {
		return b
	}
	return new(batch)
}

// put returns a batch to the pool. No producer and no outbox may still use it.
func (p *batches) put(b *batch) {
	if !reuseBatches {
		return
	}
	if b.large() {
		b.buf = nil
	}
	clear(b.waits)
	clear(b.publishers)
	*b = batch{buf: b.buf[:0], waits: b.waits[:0], publishers: b.publishers[:0]}
	p.pool.Put(b)
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// renumber changes the sequence of an encoded batch, and its CRC, which
// covers the sequence. For the byte positions, see proto/wire/batch.go.
func (b *batch) renumber(first uint64) {
	if b.first == first {
		return
	}
	b.first = first
	raw := b.buf[wire.HeaderBytes:]
	binary.LittleEndian.PutUint64(raw[12:], first)
	setChecksum(raw)
}

// decode returns the header and the uncompressed records of the batch. The records may alias the batch.
func (b *batch) decode() (header wire.Batch, raw []byte) {
	header, err := wire.ParseBatch(b.buf[wire.HeaderBytes:])
	if err == nil {
		raw, err = header.Raw(nil)
	}
	if err != nil {
		panic(fmt.Sprintf("client: a batch that this client made does not decode: %v", err))
	}
	return header, raw
}

// setChecksum writes the CRC of an encoded batch.
func setChecksum(raw []byte) {
	binary.LittleEndian.PutUint32(raw[4:], crc32.Checksum(raw[8:], castagnoli))
}

// ring is a queue of batches with access by index.
type ring struct {
	slots []*batch // the length is a power of two
	head  int
	n     int
}

func (r *ring) len() int        { return r.n }
func (r *ring) at(i int) *batch { return r.slots[(r.head+i)&(len(r.slots)-1)] }

func (r *ring) push(b *batch) {
	if r.n == len(r.slots) {
		slots := make([]*batch, max(8, 2*r.n))
		for i := range r.n {
			slots[i] = r.at(i)
		}
		r.slots = slots
		r.head = 0
	}
	r.slots[(r.head+r.n)&(len(r.slots)-1)] = b
	r.n++
}

func (r *ring) pop() *batch {
	b := r.slots[r.head]
	r.slots[r.head] = nil
	r.head = (r.head + 1) & (len(r.slots) - 1)
	r.n--
	return b
}

// remove removes the batch at index i.
func (r *ring) remove(i int) {
	for ; i < r.n-1; i++ {
		r.slots[(r.head+i)&(len(r.slots)-1)] = r.at(i + 1)
	}
	r.slots[(r.head+i)&(len(r.slots)-1)] = nil
	r.n--
}

// compact removes all finished batches, wherever they are in the queue, and calls put with each.
func (r *ring) compact(put func(*batch)) {
	n := r.n
	for range n {
		if b := r.pop(); b.finished {
			put(b)
		} else {
			r.push(b)
		}
	}
}
