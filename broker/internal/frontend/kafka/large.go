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
	// maxUnpacked is how many bytes of records a batch may have after decompression. See maxParts.
	maxUnpacked = 32 << 20
	// recordFraming is an upper bound for the bytes that a record takes in a batch beyond what max_record_bytes counts,
	// unless it has hundreds of headers.
	recordFraming = 1 << 10
	// batchCopies is how many copies of a produced batch the front end holds at once: one in Kafka's format, and one in
	// native batches.
	batchCopies = 2
	// fetchCopies is how many copies of a large fetched record it holds: as read from the log, in its batch, and in the
	// frame.
	fetchCopies = 3
	// largeWait is how long a Fetch waits for the memory of a large record, beyond the wait that it asks for.
	largeWait = 5 * time.Second
)

// errNoRoom says that a batch decompresses to more bytes than its memory covers (produced.room).
var errNoRoom = errors.New("the batch needs more memory")

var errUnpacked = refused(kerr.MessageTooLarge,
	"This batch has over 32 MiB of records after decompression. Send fewer at once.")

// checkWireSize refuses a batch by its size before decompression, as Kafka does. If a stream's limit is below the
// default, it applies to each record instead.
func checkWireSize(st *catalog.Stream, size int) error {
	limit := st.RecordLimit.Bytes()
	withinRaisedLimit := limit > wire.MaxBatch && size <= batchHeader+limit+recordFraming
	if size <= maxPacked || withinRaisedLimit {
		return nil
	}
	return refused(kerr.MessageTooLarge,
		"This batch has %d bytes, and max.message.bytes (max_record_bytes) of topic %s is %d. "+
			"Send smaller records or batches (batch.size), or raise that config, up to 16 MiB.", size, st.Name, limit)
}

// admitLargeBatch checks a batch above maxPacked before it is read, and waits for its memory. It returns how many
// bytes of unpacked records that covers.
func (p *produceRequest) admitLargeBatch(topic string, size int) (unpackLimit int, err error) {
	st, err := p.stream(topic)
	if err != nil {
		return 0, err
	}
	if err := checkWireSize(st, size); err != nil || size < memory.LargeBytes {
		return 0, err
	}
	need := batchCopies * size
	head, _ := p.in.Peek(atAttributes + 2) // the second byte of the attributes names the compression
	mayBeCompressed := p.resp.Version < produceBatches || len(head) <= atAttributes+1 ||
		head[atAttributes+1]&attrCompression != 0
	if mayBeCompressed {
		// The size after decompression is unknown, so the request reserves memory for the largest.
		unpackLimit = maxUnpacked
		need = size + batchCopies*maxUnpacked
	}
	return unpackLimit, p.awaitLarge(need)
}

func (p *produceRequest) awaitLarge(bytes int) error {
	return retriableIfFull(p.requestMemory.AwaitLarge(p.ctx, bytes))
}

// retriableIfFull converts a wait for memory that timed out to an error after which the producer sends its batch again.
func retriableIfFull(err error) error {
	if _, full := errors.AsType[*memory.FullError](err); full {
		return refused(kerr.RequestTimedOut, "%v. Nothing was stored.", err)
	}
	return err
}

// growRoom raises the size to which a batch may be decompressed, and waits for that memory.
func (p *produceRequest) growRoom(batch *produced) error {
	if batch.room >= maxUnpacked {
		return errUnpacked
	}
	batch.room = min(8*max(batch.room, wire.MaxBatch), maxUnpacked)
	return p.awaitLarge(batchCopies * batch.room)
}

// awaitLog reserves the memory in which the log keeps large records until they are committed. It returns nil for a
// batch that cannot have any.
func (p *produceRequest) awaitLog(st *catalog.Stream, batch *produced) (*memory.Reservation, error) {
	size := max(batch.room, len(batch.records))
	if size <= wire.MaxBatch || st.RecordLimit <= wire.MaxBatch {
		return nil, nil
	}
	reservation, err := p.server.Memory.LargeIn.Await(p.ctx, size)
	return reservation, retriableIfFull(err)
}

// getBytes returns a buffer, which the caller gives back with putBytes. A large buffer does not come from the pool,
// which would round it up to a power of two and keep it.
func getBytes(size int) []byte {
	if size > 2*maxFetchBytes {
		return make([]byte, size)
	}
	return byteslice.Get(size)
}

func putBytes(b []byte) {
	if cap(b) <= 2*maxFetchBytes {
		byteslice.Put(b)
	}
}
