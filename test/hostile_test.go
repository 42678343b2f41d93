//go:build long

package test

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/tidewire/tidewire/proto/wire"
)

// TestHostile sends a node all bytes and frames that a client can get wrong, by accident or on purpose.
func TestHostile(t *testing.T) {
	testHostile(t, 1,
		hostileCase{"zeros", 0, firstBytes(make([]byte, 4096), 0)},
		hostileCase{"random bytes", 0, func(a *attack) {
			b := make([]byte, 512)
			for i := range b {
				b[i] = byte(rand.Uint32())
			}
			b[0] &= 0x0f // so that it begins neither the magic, nor TLS, nor an HTTP method
			firstBytes(b, 0)(a)
		}},
		hostileCase{"frame of 2 GiB before HELLO", 0, firstBytes(append([]byte(wire.Magic), 0xff, 0xff, 0xff, 0x7f, 1, 0), wire.CodeTooLarge)},
		hostileCase{"frame of 4 GiB", 0, fatal([]byte{0xff, 0xff, 0xff, 0xff, 34, 0, 1, 0, 0, 0}, wire.CodeTooLarge)},
		hostileCase{"frame above the limit", 0, fatal(append(binary.LittleEndian.AppendUint32(nil, wire.DefaultFrameLimit+1), 34, 0), wire.CodeTooLarge)},
		hostileCase{"frame too short", 0, fatal([]byte{5, 0, 0, 0, 4, 0, 0, 0, 0}, wire.CodeMalformed)},
		hostileCase{"frame of zeros", 0, fatal(make([]byte, 64), wire.CodeMalformed)},
		hostileCase{"truncated frames", 0, truncated},
		hostileCase{"unknown op", 0, refusal(wire.Frame{Op: 200, Corr: 9}.AppendTo(nil), wire.CodeUnsupported)},
		hostileCase{"unknown version of an op", 0, refusal(wire.Frame{Op: wire.OpFetch, Version: 7, Corr: 9}.AppendTo(nil), wire.CodeUnsupported)},
		hostileCase{"undefined flags", 0, fatal(wire.Frame{Op: wire.OpPing, Flags: 8, Body: make([]byte, 8)}.AppendTo(nil), wire.CodeMalformed)},
		hostileCase{"ops in a wrong state", 0, wrongStates},
		hostileCase{"unknown stream", 0, refusal((&wire.Open{Stream: 1 << 40}).AppendTo(nil, 9), wire.CodeUnknownStream)},
		hostileCase{"offset out of range", 0, withStream(outOfRange)},
		hostileCase{"overlapping streams", 0, withStream(overlappingStreams)},
		hostileCase{"illegal names", 0, illegalNames},
		hostileCase{"wrong CRC", 0, badBatch(wire.CodeBadChecksum, false, func(b []byte) []byte { b[5] ^= 1; return b })},
		hostileCase{"unknown batch format", 0, badBatch(wire.CodeUnsupported, true, func(b []byte) []byte { b[8] = 9; return b })},
		hostileCase{"unknown compression", 0, badBatch(wire.CodeUnsupported, true, func(b []byte) []byte { b[9] = 5; return b })},
		hostileCase{"wrong record count", 0, badBatch(wire.CodeBadBatch, false, func(b []byte) []byte { b[10] = 200; return withCRC(b) })},
		hostileCase{"batch above the limit", 0, badBatch(wire.CodeTooLarge, true, func(b []byte) []byte {
			binary.LittleEndian.PutUint32(b, wire.MaxBatch)
			return append(b, make([]byte, wire.MaxBatch+4-len(b))...)
		})},
		hostileCase{"publish to a wildcard", 0, badBatch(wire.CodeBadName, false, func(b []byte) []byte { copy(b[29:], "tes.>"); return withCRC(b) })},
		hostileCase{"record outside its stream", 0, badBatch(wire.CodeSubjectMismatch, false, func(b []byte) []byte { copy(b[29:], "other"); return withCRC(b) })},
		hostileCase{"subject that is not UTF-8", 0, badBatch(wire.CodeBadName, false, func(b []byte) []byte { b[30] = 0xff; return withCRC(b) })},
		hostileCase{"zstd bomb with a false size", 0, zstdBomb("tests", 64<<20, 1<<20)},
		hostileCase{"zstd bomb with its true size", 0, zstdBomb("tests", 64<<20, 64<<20)},
		hostileCase{"zstd bomb in a mixed batch", 0, zstdBomb("", 64<<20, 1<<20)},
		hostileCase{"large zstd batches for a filter", 2, withProducer(filteredZstd)},
		hostileCase{"too many batches in flight", 0, withProducer(tooManyBatches)},
		hostileCase{"too many bytes in flight", 2, withProducer(tooManyBytes)},
		hostileCase{"illegal credit", 0, illegalCredit},
		hostileCase{"guessed producer ids", 0, withStream(guessedProducers)},
		hostileCase{"flood of PING", 0, pingFlood},
		hostileCase{"unread answers to METADATA", 2, unreadMetadata(64)},
		hostileCase{"subscriber that never reads", 2, unreadRecords},
		hostileCase{"65,536 conversations", 1, conversations},
	)
}

// firstBytes sends b on a new connection. The node must answer with the given code, or with nothing if the code is 0, and close the connection.
func firstBytes(b []byte, code wire.Code) func(*attack) {
	return func(a *attack) {
		c := a.dial()
		if c == nil {
			return
		}
		defer c.close()
		c.send(b)
		if code != 0 {
			c.refused(code, true)
			return
		}
		c.closed()
	}
}

// fatal sends b after the handshake. The node must answer with the given code and close the connection.
func fatal(b []byte, code wire.Code) func(*attack) {
	return func(a *attack) {
		if c := a.connect(); c != nil {
			defer c.close()
			c.send(b)
			c.refused(code, true)
		}
	}
}

// refusal sends b several times. The node must answer each time with the given code, and keep the connection.
func refusal(b []byte, code wire.Code) func(*attack) {
	return func(a *attack) {
		if c := a.connect(); c != nil {
			defer c.close()
			for range 32 {
				c.send(b)
				c.refused(code, false)
			}
			c.alive()
		}
	}
}

// withProducer runs f with a new connection that has a producer of the stream "tests".
func withProducer(f func(c *rawConn, corr uint32)) func(*attack) {
	return func(a *attack) {
		if c := a.connect(); c != nil {
			defer c.close()
			if corr, ok := c.producer(); ok {
				f(c, corr)
			}
		}
	}
}

// withStream runs f with a new connection and the stream "tests". The node must keep the connection.
func withStream(f func(*rawConn, wire.StreamInfo)) func(*attack) {
	return func(a *attack) {
		if c := a.connect(); c != nil {
			defer c.close()
			if st, ok := c.stream(); ok {
				f(c, st)
				c.alive()
			}
		}
	}
}

func truncated(a *attack) {
	frame := wire.AppendPublish(nil, 1, batchOf(0, false, "tests", make([]byte, 1000)))
	if c := a.connect(); c != nil {
		c.send(frame[:1+rand.IntN(len(frame)-1)])
		c.close()
	}
}

// wrongStates sends every op before HELLO, and after WELCOME the ops that are illegal there.
func wrongStates(a *attack) {
	for op := wire.Op(2); op < 72; op++ {
		if op.Known() {
			firstBytes(wire.Frame{Op: op, Corr: 1}.AppendTo([]byte(wire.Magic)), wire.CodeState)(a)
		}
	}
	for _, op := range []wire.Op{wire.OpHello, wire.OpWelcome, wire.OpAuth, wire.OpGoaway, wire.OpError, wire.OpOK, wire.OpTopology,
		wire.OpOpened, wire.OpAck, wire.OpRecords, wire.OpRaft} {
		fatal(wire.Frame{Op: op, Corr: 1, Body: []byte{1}}.AppendTo(nil), wire.CodeState)(a)
	}
	for _, op := range []wire.Op{wire.OpClose, wire.OpUnsub, wire.OpPublish} {
		refusal(wire.Frame{Op: op, Corr: 1}.AppendTo(nil), wire.CodeState)(a)
	}
	if c := a.connect(); c != nil {
		c.send(wire.Credit{Bytes: 5}.AppendTo(nil, 3)) // the node ignores credit without a subscription
		c.alive()
		c.close()
	}
	fatal((&wire.Metadata{}).AppendTo(nil, 0), wire.CodeState)(a)
	subscribe := (&wire.Subscribe{Filter: "tests", Credit: 1}).AppendTo(nil, 5)
	fatal(append(subscribe, subscribe...), wire.CodeState)(a)
}

func outOfRange(c *rawConn, st wire.StreamInfo) {
	c.send((&wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromOffset, Value: 1 << 50}, MaxBytes: 1}).AppendTo(nil, c.next()))
	c.refused(wire.CodeOffsetRange, false)
	c.send((&wire.Subscribe{Filter: "tests", Start: wire.Start{From: wire.FromOffset, Value: math.MaxUint64}, Credit: 1}).AppendTo(nil, c.next()))
	c.refused(wire.CodeOffsetRange, false)
}

func overlappingStreams(c *rawConn, _ wire.StreamInfo) {
	for _, subject := range []string{"tests", "*", ">", "tests.>", "neighbour.>"} {
		c.send((&wire.CreateStream{Name: "other", Subjects: []string{subject}}).AppendTo(nil, c.next()))
		c.refused(wire.CodeSubjectOverlap, false)
	}
}

// badNames are illegal as the name of a stream, as a subject and as a filter.
var badNames = []string{"", ".", "..", "a..b", ".a", "a.", "../../etc/passwd", `a\b`, "a b", "a\x00b", "a\nb", "a\x7f", "\u2028", "a\u00a0b", strings.Repeat("n", 300)}

func illegalNames(a *attack) {
	c := a.connect()
	if c == nil {
		return
	}
	defer c.close()
	for _, name := range badNames {
		c.send((&wire.CreateStream{Name: name}).AppendTo(nil, c.next()))
		c.refused(wire.CodeBadName, false)
		if name != "" && len(name) <= wire.MaxSubject { // other lengths are MALFORMED: see below
			c.send((&wire.CreateStream{Name: "fine", Subjects: []string{name}}).AppendTo(nil, c.next()))
			c.refused(wire.CodeBadName, false)
		}
		c.send((&wire.Subscribe{Filter: name, Credit: 1}).AppendTo(nil, c.next()))
		c.refused(wire.CodeBadName, false)
		for _, by := range []wire.Select{wire.SelectSubject, wire.SelectFilter} {
			c.send((&wire.Metadata{Select: by, Name: name, Create: by == wire.SelectSubject}).AppendTo(nil, c.next()))
			c.refused(wire.CodeBadName, false)
		}
	}
	for _, name := range []string{"*", ">", "a.*", "größe", "a:b", "a/b"} { // legal as a subject or filter, illegal as the name of a stream
		c.send((&wire.CreateStream{Name: name}).AppendTo(nil, c.next()))
		c.refused(wire.CodeBadName, false)
	}
	c.alive()
	for _, name := range []string{"", strings.Repeat("n", 300)} {
		fatal((&wire.CreateStream{Name: "fine", Subjects: []string{name}}).AppendTo(nil, 1), wire.CodeMalformed)(a)
	}
	fatal((&wire.CreateStream{Name: "\xff"}).AppendTo(nil, 1), wire.CodeMalformed)(a)
	fatal((&wire.Subscribe{Filter: "\xff", Credit: 1}).AppendTo(nil, 1), wire.CodeMalformed)(a)
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// withCRC corrects the checksum of a batch that was changed.
func withCRC(b []byte) []byte {
	binary.LittleEndian.PutUint32(b[4:], crc32.Checksum(b[8:], castagnoli))
	return b
}

// badBatch publishes batches that change has damaged. The node must refuse them with the given code. If ends is false, the node must keep the
// connection and the producer.
func badBatch(code wire.Code, ends bool, change func([]byte) []byte) func(*attack) {
	return withProducer(func(c *rawConn, corr uint32) {
		for range 16 {
			c.send(wire.AppendPublish(nil, corr, change(batchOf(0, false, "tests", []byte("value")))))
			if c.refused(code, ends); ends {
				return
			}
		}
		c.send(wire.AppendPublish(nil, corr, batchOf(1, false, "tests", []byte("good"))))
		c.answer(wire.OpAck)
	})
}

// zstdBomb publishes a batch of a few KB that decompresses to size bytes. Its header says that it decompresses to said bytes.
func zstdBomb(subject string, size, said uint32) func(*attack) {
	enc, err := zstd.NewWriter(nil, zstd.WithWindowSize(1<<20))
	if err != nil {
		panic(err)
	}
	packed := enc.EncodeAll(make([]byte, size), nil)
	_ = enc.Close()
	b := batchOf(0, false, "tests", nil)[:34]
	b[9] |= byte(wire.AttrZstd)
	if subject == "" {
		b = b[:29]
		b[28], b[9] = 0, byte(wire.AttrZstd|wire.AttrMixed)
	}
	b = append(binary.LittleEndian.AppendUint32(b, said), packed...)
	binary.LittleEndian.PutUint32(b, uint32(len(b)-4))
	b = withCRC(b)
	return withProducer(func(c *rawConn, corr uint32) {
		for range 8 {
			c.send(wire.AppendPublish(nil, corr, b))
			if said > wire.MaxBatch { // the header alone is illegal
				c.refused(wire.CodeMalformed, true)
				return
			}
			c.refused(wire.CodeBadBatch, false)
		}
		c.alive()
	})
}

// filteredZstd publishes the largest and most compressible batches with mixed subjects. A subscription wants every other record of them, so the
// node has to decompress each batch.
func filteredZstd(c *rawConn, corr uint32) {
	b := slices.Clone(largeZstdBatch())
	sub := c.next()
	c.send((&wire.Subscribe{Filter: "tests.x", Start: wire.Start{From: wire.FromNext}, Credit: 4 << 20}).AppendTo(nil, sub))
	if _, ok := c.answer(wire.OpOK); !ok {
		return
	}
	for range 4 {
		c.send(wire.AppendPublish(nil, corr, b))
		binary.LittleEndian.PutUint64(b[12:], binary.LittleEndian.Uint64(b[12:])+1000)
		b = withCRC(b)
	}
	c.answer(wire.OpRecords)
}

var largeZstdBatch = sync.OnceValue(func() []byte {
	values := make([][]byte, 1000)
	for i := range values {
		values[i] = make([]byte, 1000)
	}
	return batchOf(0, true, "", values...)
})

func tooManyBatches(c *rawConn, corr uint32) {
	const sent = 4 * wire.MaxInFlightBatches
	var all []byte
	for i := range uint64(sent) {
		all = wire.AppendPublish(all, corr, batchOf(i, false, "tests", []byte("v")))
	}
	c.send(all)
	for answered := 0; answered < sent; {
		n, ok := c.publishAnswer()
		if !ok {
			return
		}
		answered += n
	}
	c.alive()
}

// tooManyBytes keeps 24 MiB in flight. A producer may have 16 MiB.
func tooManyBytes(c *rawConn, corr uint32) {
	const batches = 24
	value := make([]byte, 1<<20-100)
	for i := range uint64(batches) {
		c.send(wire.AppendPublish(nil, corr, batchOf(i, false, "tests", value)))
	}
	for answered := 0; answered < batches; {
		n, ok := c.publishAnswer()
		if !ok {
			return
		}
		answered += n
	}
	c.send(wire.AppendEmpty(nil, wire.OpClose, corr))
	c.answer(wire.OpOK)
}

// publishAnswer reads the next answer to PUBLISH, and returns how many batches it answers. The node may refuse a batch with IN_FLIGHT or
// OVERLOADED.
func (c *rawConn) publishAnswer() (batches int, ok bool) {
	for {
		f, err := c.read()
		if err != nil {
			c.t.Errorf("waiting for the answers to PUBLISH: %v", err)
			return 0, false
		}
		switch f.Op {
		case wire.OpAck:
			var a wire.Ack
			if err := a.Decode(f.Body); err != nil {
				c.t.Error(err)
				return 0, false
			}
			return int(a.Count), true // each batch has one record
		case wire.OpError:
			var e wire.Error
			if err := e.Decode(f.Body); err != nil || e.Code != wire.CodeInFlight && e.Code != wire.CodeOverloaded || !e.Retriable() {
				c.t.Errorf("PUBLISH was refused with %v, %v", &e, err)
				return 0, false
			}
			return 1, true
		}
	}
}

// illegalCredit asks for more credit than the limit, for numbers that are negative in two's complement, and for none.
func illegalCredit(a *attack) {
	for _, n := range []uint64{128<<20 + 1, 1 << 62, 1<<63 - 1, 1 << 63, math.MaxUint64} {
		refusal((&wire.Subscribe{Filter: "nothing", Credit: n}).AppendTo(nil, 1), wire.CodeCredit)(a)
		fatal(wire.Credit{Bytes: n}.AppendTo((&wire.Subscribe{Filter: "nothing", Credit: 1}).AppendTo(nil, 1), 1), wire.CodeCredit)(a)
	}
	if c := a.connect(); c != nil {
		defer c.close()
		c.send((&wire.Subscribe{Filter: "nothing", Credit: 80 << 20}).AppendTo(nil, 1))
		c.answer(wire.OpOK)
		c.send((&wire.Subscribe{Filter: "nothing", Credit: 80 << 20}).AppendTo(nil, 2)) // the sum of both is above the limit
		c.refused(wire.CodeCredit, false)
		c.alive()
	}
	fatal(wire.Credit{}.AppendTo(nil, 1), wire.CodeMalformed)(a)
	fatal((&wire.Subscribe{Filter: "nothing"}).AppendTo(nil, 1), wire.CodeMalformed)(a)
}

func guessedProducers(c *rawConn, st wire.StreamInfo) {
	for range 64 {
		c.send((&wire.Open{Stream: st.ID, MapVersion: st.MapVersion, Idempotent: true, Producer: 1<<32 + rand.Uint64()>>33, Epoch: 3}).AppendTo(nil, c.next()))
		c.refused(wire.CodeProducerExpired, false)
	}
}

func pingFlood(a *attack) {
	c := a.connect()
	if c == nil {
		return
	}
	defer c.close()
	const pings = 20_000
	flood := bytes.Repeat(wire.Ping{Data: 3}.AppendTo(nil, wire.OpPing, 1), pings)
	go func() { c.send(flood) }() // at the same time as the answers are read
	for range pings {
		if _, ok := c.answer(wire.OpPong); !ok {
			return
		}
	}
}

// unreadMetadata sends thousands of requests and reads no answer.
func unreadMetadata(thousands int) func(*attack) {
	return func(a *attack) {
		c := a.connect()
		if c == nil {
			return
		}
		a.keep(c.conn)
		_ = c.conn.SetDeadline(time.Now().Add(2 * time.Second)) // the node may stop reading from this connection
		for range thousands {
			var requests []byte
			for range 1000 {
				requests = (&wire.Metadata{}).AppendTo(requests, c.next())
			}
			if _, err := c.conn.Write(requests); err != nil {
				return
			}
		}
	}
}

// unreadRecords asks for all records with the largest credit and with many FETCH requests, and reads none.
func unreadRecords(a *attack) {
	c := a.connect()
	if c == nil {
		return
	}
	a.keep(c.conn)
	if st, ok := c.stream(); ok {
		c.send((&wire.Subscribe{Filter: ">", Credit: 64 << 20}).AppendTo(nil, c.next()))
		for range 100 {
			c.send((&wire.Fetch{Stream: st.ID, MaxBytes: 1 << 20}).AppendTo(nil, c.next()))
		}
	}
	<-a.ctx.Done()
}

// conversations begins subscriptions until the connection has as many conversations as it may. The client sends more requests at once than
// limits.max-requests, so the node may refuse some with OVERLOADED.
func conversations(a *attack) {
	c := a.connect()
	if c == nil {
		return
	}
	defer c.close()
	const most, atOnce = 1 << 16, 2048
	for open, full := 0, false; !full; {
		var requests []byte
		for range atOnce {
			requests = (&wire.Subscribe{Filter: "nothing", Credit: 1}).AppendTo(requests, c.next())
		}
		c.send(requests)
		for range atOnce {
			f, err := c.read()
			if err != nil {
				c.t.Errorf("with %d conversations open: %v", open, err)
				return
			}
			if f.Op == wire.OpOK {
				open++
				continue
			}
			var e wire.Error
			err = e.Decode(f.Body)
			full = full || err == nil && e.Code == wire.CodeLimit && open == most
			if err != nil || !full && (e.Code != wire.CodeOverloaded || !e.Retriable()) {
				c.t.Errorf("with %d conversations open, the answer to SUBSCRIBE is %s: %v, %v", open, f.Op, &e, err)
				return
			}
		}
	}
	c.alive()
}
