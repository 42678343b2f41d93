package kafka

import (
	"errors"
	"time"

	"github.com/panjf2000/gnet/v2/pkg/pool/byteslice"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// mostUnpacked is how many bytes of records a batch may have after decompression. See mostParts.
	mostUnpacked = 32 << 20
	// recordFraming is more than a record has in a batch besides what max_record_bytes counts, unless it has hundreds of headers.
	recordFraming = 1 << 10
	// batchCopies is how often the front end holds the records of a batch at once: in Kafka's format, and in native batches.
	batchCopies = 2
	// fetchCopies is the same for a large record of a response: as it was read, in its batch, and in the frame.
	fetchCopies = 3
	// largeWait is how long a Fetch waits for the memory of a large record, beyond the wait that it asks for.
	largeWait = 5 * time.Second
)

// errNoRoom says that a batch unpacks to more than produced.room.
var errNoRoom = errors.New("the batch needs more memory")

var errUnpacked = refused(kerr.MessageTooLarge, "This batch has over 32 MiB of records after decompression. Send fewer at once.")

// checkPacked refuses a batch by its size as it is sent, as Kafka does. A lower limit than the default applies to each record.
func checkPacked(st *catalog.Stream, size int) error {
	limit := st.RecordLimit.Bytes()
	if size <= mostPacked || limit > wire.MaxBatch && size <= batchHeader+limit+recordFraming {
		return nil
	}
	return refused(kerr.MessageTooLarge, "This batch has %d bytes, and max.message.bytes (max_record_bytes) of topic %s is %d. "+
		"Send smaller records or batches (batch.size), or raise that config, up to 16 MiB.", size, st.Name, limit)
}

// admitLarge decides about a batch above mostPacked before it is read, and waits for its memory. It returns how many
// bytes of unpacked records that covers.
func (p *producing) admitLarge(topic string, size int) (room int, err error) {
	st, err := p.stream(topic)
	if err != nil {
		return 0, err
	}
	if err := checkPacked(st, size); err != nil || size < memory.LargeBytes {
		return 0, err
	}
	need := batchCopies * size
	if head, _ := p.in.Peek(atAttributes + 2); p.resp.Version < produceBatches || len(head) <= atAttributes+1 || head[atAttributes+1]&attrCompression != 0 {
		room, need = mostUnpacked, size+batchCopies*mostUnpacked
	}
	return room, p.awaitLarge(need)
}

func (p *producing) awaitLarge(bytes int) error {
	return waitedInVain(p.held.AwaitLarge(p.ctx, bytes))
}

// waitedInVain returns the error after which a producer sends its batch again, if a line had no memory in time.
func waitedInVain(err error) error {
	if _, full := errors.AsType[*memory.FullError](err); full {
		return refused(kerr.RequestTimedOut, "%v. Nothing was stored.", err)
	}
	return err
}

// widen lets a batch unpack to more bytes, once there is memory for them.
func (p *producing) widen(batch *produced) error {
	if batch.room >= mostUnpacked {
		return errUnpacked
	}
	batch.room = min(8*max(batch.room, wire.MaxBatch), mostUnpacked)
	return p.awaitLarge(batchCopies * batch.room)
}

// awaitLog waits for the turn of a batch that may have large records. The log keeps those until they are committed.
func (p *producing) awaitLog(st *catalog.Stream, batch *produced) (*memory.Reservation, error) {
	size := max(batch.room, len(batch.records))
	if size <= wire.MaxBatch || st.RecordLimit <= wire.MaxBatch {
		return nil, nil
	}
	turn, err := p.server.Memory.LargeIn.Await(p.ctx, size)
	return turn, waitedInVain(err)
}

// getBytes returns a buffer for putBytes. The pool would round a large one up to a power of two, and keep it.
func getBytes(size int) []byte {
	if size > 2*mostFetch {
		return make([]byte, size)
	}
	return byteslice.Get(size)
}

func putBytes(b []byte) {
	if cap(b) <= 2*mostFetch {
		byteslice.Put(b)
	}
}
