package harness

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// Reader reads from a node with the wire protocol alone, so that a check does not depend on the client library. It
// sends one request at a time, and is not safe for concurrent use.
type Reader struct {
	conn net.Conn
	buf  []byte // buf[r:w] has arrived, but is not decoded yet
	r, w int
	corr uint32

	goaway  bool          // the node has sent GOAWAY
	timeout time.Duration // for each answer
	scratch []byte        // buffer for the records of a compressed batch

	// batch is called with each batch of an answer to FETCH, if it is set.
	batch func(epoch, base uint64, bytes []byte)
}

// readTimeout is how long a Reader waits for an answer by default.
const readTimeout = Timeout

// DialReader connects to a node and does the handshake.
func DialReader(address string) (*Reader, error) {
	return dialReader(dialDirectly, address, readTimeout)
}

// dialDirectly dials from the network of this process.
func dialDirectly(ctx context.Context, address string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", address)
}

func dialReader(dial client.DialFunc, address string, timeout time.Duration) (*Reader, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	conn, err := dial(ctx, address)
	if err != nil {
		return nil, err
	}
	r := &Reader{conn: conn, timeout: timeout, buf: make([]byte, 4+wire.DefaultFrameLimit)}
	hello := wire.Hello{
		MinVersion: wire.Version,
		MaxVersion: wire.Version,
		Role:       wire.RoleClient,
		FrameLimit: wire.DefaultFrameLimit,
		Client:     "tidewire-check",
	}
	f, err := r.ask(hello.AppendTo([]byte(wire.Magic), r.corr), wire.OpWelcome) // Corr 0 is the connection itself
	if err == nil {
		var w wire.Welcome
		err = w.Decode(f.Body)
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return r, nil
}

// Close ends the connection.
func (r *Reader) Close() error { return r.conn.Close() }

// ask sends a request with the Corr r.corr and returns its answer. The answer is valid until the next call.
func (r *Reader) ask(frame []byte, want wire.Op) (wire.Frame, error) {
	if err := r.conn.SetDeadline(time.Now().Add(r.timeout)); err != nil {
		return wire.Frame{}, err
	}
	if _, err := r.conn.Write(frame); err != nil {
		return wire.Frame{}, err
	}
	for {
		f, err := r.next()
		if err != nil {
			return f, err
		}
		switch {
		case f.Op == wire.OpGoaway:
			r.goaway = true
			continue
		case f.Corr != r.corr && f.Op != wire.OpError:
			continue // a TOPOLOGY that the node sent without a request
		case f.Op == wire.OpError:
			var e wire.Error
			if err := e.Decode(f.Body); err != nil {
				return f, err
			}
			return f, &e
		case f.Op != want:
			return f, fmt.Errorf("got %s, want %s", f.Op, want)
		}
		return f, nil
	}
}

func (r *Reader) next() (wire.Frame, error) {
	for {
		f, n, err := wire.Decode(r.buf[r.r:r.w], wire.DefaultFrameLimit)
		if err == nil {
			r.r += n
			return f, nil
		}
		if !errors.Is(err, wire.ErrShort) {
			return f, err
		}
		r.w = copy(r.buf, r.buf[r.r:r.w])
		r.r = 0
		m, err := r.conn.Read(r.buf[r.w:])
		r.w += m
		if m == 0 && err != nil {
			if errors.Is(err, io.EOF) {
				err = errors.New("the node has closed the connection")
			}
			return f, err
		}
	}
}

// Stream returns the description of a stream.
func (r *Reader) Stream(name string) (wire.StreamInfo, error) {
	top, err := r.Topology(name)
	if err != nil {
		return wire.StreamInfo{}, err
	}
	return top.Streams[0], nil
}

// Topology returns the description of one stream and the nodes of the cluster.
func (r *Reader) Topology(stream string) (wire.Topology, error) {
	r.corr++
	m := wire.Metadata{Select: wire.SelectStream, Name: stream}
	var top wire.Topology
	f, err := r.ask(m.AppendTo(nil, r.corr), wire.OpTopology)
	if err == nil {
		err = top.Decode(f.Body)
	}
	if err == nil && len(top.Streams) != 1 {
		err = fmt.Errorf("the answer describes %d streams", len(top.Streams))
	}
	if err != nil {
		return top, fmt.Errorf("stream %s: %w", stream, err)
	}
	return top, nil
}

// Each calls f with every record of [from, to) in a partition, in order. All of them must be committed. If the replica
// does not know yet that they are, Each waits. A record is valid until f returns.
func (r *Reader) Each(
	stream uint64, partition uint32, from, to uint64, f func(offset uint64, rec *wire.Record) error,
) error {
	moved := time.Now()
	for at := from; at < to; {
		h, next, err := r.Fetch(wire.Fetch{
			Stream:    stream,
			Partition: partition,
			Start:     wire.Start{From: wire.FromOffset, Value: at},
			MaxBytes:  1 << 20,
			MaxWait:   10 * time.Second,
			Read:      wire.ReadMinOffset,
			MinOffset: to - 1,
		}, to, f)
		if e, ok := errors.AsType[*wire.Error](err); ok && e.Code == wire.CodeNotLeader && e.Retriable() &&
			time.Since(moved) < Timeout {
			// An election takes long, for example because a replica with a torn log does not vote yet.
			<-time.After(e.RetryAfter)
			continue
		}
		if err != nil {
			return err
		}
		if next > at {
			moved = time.Now()
		} else if time.Since(moved) > Timeout { // until then the replica may still be catching up
			return fmt.Errorf("fetch partition %d from offset %d of %d: the answer has no records (high watermark %d)",
				partition, at, to, h.HighWatermark)
		}
		at = next
	}
	return nil
}

// Fetch sends one FETCH that starts at an offset, and calls f with the records below to. It checks what each answer
// must fulfil: runs and batches follow one another without a gap, the checksums are right, and no record is above the
// high watermark. It returns the offset after the last record.
func (r *Reader) Fetch(
	ask wire.Fetch, to uint64, f func(offset uint64, rec *wire.Record) error,
) (h wire.RecordsHeader, at uint64, err error) {
	partition := ask.Partition
	at = ask.Start.Value
	r.corr++
	frame, err := r.ask(ask.AppendTo(nil, r.corr), wire.OpRecords)
	if err != nil {
		return h, at, fmt.Errorf("fetch partition %d from offset %d: %w", partition, at, err)
	}
	runs, err := h.Decode(frame.Body)
	if err != nil {
		return h, at, err
	}
	for len(runs) > 0 && at < to {
		var run wire.Run
		if run, runs, err = wire.NextRun(runs); err != nil {
			return h, at, err
		}
		base := run.Base
		for batches := run.Batches; len(batches) > 0 && at < to; {
			var b wire.Batch
			if b, batches, err = wire.NextBatch(batches); err != nil {
				return h, at, err
			}
			if base > at {
				return h, at, fmt.Errorf("partition %d: offsets %d to %d are missing from the answer", partition, at, base)
			}
			if r.batch != nil {
				r.batch(run.Epoch, base, b.Bytes)
			}
			if at, err = r.records(&b, partition, base, at, min(to, h.HighWatermark), f); err != nil {
				return h, at, err
			}
			base += uint64(b.Span)
			if at < min(base, to) {
				return h, at, fmt.Errorf(
					"partition %d: offset %d is missing, or not below the high watermark %d of the answer",
					partition, at, h.HighWatermark)
			}
		}
	}
	return h, at, nil
}

// records calls f with the records of a batch whose offsets are in [at, to), and returns the offset after them.
func (r *Reader) records(
	b *wire.Batch, partition uint32, base, at, to uint64, f func(offset uint64, rec *wire.Record) error,
) (uint64, error) {
	if err := b.Verify(); err != nil {
		return at, fmt.Errorf("partition %d, batch at offset %d: %w", partition, base, err)
	}
	raw, err := b.Raw(r.scratch[:0])
	if err != nil {
		return at, err
	}
	if b.Compressed() {
		r.scratch = raw
	}
	it := b.Iterate(raw)
	var rec wire.Record
	for it.Next(&rec) {
		offset := base + uint64(rec.OffsetDelta)
		if offset < at || offset >= to {
			continue // a batch may have records before at and from to on
		}
		if offset != at {
			return at, fmt.Errorf("partition %d: offset %d follows %d", partition, offset, at)
		}
		if err := f(offset, &rec); err != nil {
			return at, err
		}
		at++
	}
	if err := it.Err(); err != nil {
		return at, fmt.Errorf("partition %d, batch at offset %d: %w", partition, base, err)
	}
	return at, nil
}

// AwaitGoaway reads until the node sends GOAWAY.
func (r *Reader) AwaitGoaway() (wire.Goaway, error) {
	var g wire.Goaway
	if err := r.conn.SetDeadline(time.Now().Add(r.timeout)); err != nil {
		return g, err
	}
	for {
		f, err := r.next()
		if err != nil {
			return g, err
		}
		if f.Op == wire.OpGoaway {
			return g, g.Decode(f.Body)
		}
	}
}

// Subscribe begins a subscription with a credit in bytes, and does not read its records. Drain reads them.
func (r *Reader) Subscribe(filter string, credit uint64) error {
	r.corr++
	sub := wire.Subscribe{Filter: filter, Credit: credit}
	_, err := r.ask(sub.AppendTo(nil, r.corr), wire.OpOK)
	return err
}

// Drain reads RECORDS of the last subscription until they have used up its credit. It returns the size of these frames.
func (r *Reader) Drain(credit int) (bytes int, err error) {
	for bytes < credit {
		if err := r.conn.SetDeadline(time.Now().Add(r.timeout)); err != nil {
			return bytes, err
		}
		f, err := r.next()
		if err != nil {
			return bytes, err
		}
		switch {
		case f.Corr != r.corr:
		case f.Op != wire.OpRecords:
			return bytes, fmt.Errorf("got %s, want RECORDS", f.Op)
		default:
			bytes += wire.HeaderBytes + len(f.Body)
		}
	}
	return bytes, nil
}
