//go:build long

package test

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/tidewire/tidewire/proto/wire"
)

// TestHostileConnections opens many connections, slow ones, silent ones, and connections that misuse HTTP.
func TestHostileConnections(t *testing.T) {
	testHostile(t, 1,
		hostileCase{"1,000 short connections", 10, shortConnections},
		hostileCase{"1,000 connections without HELLO", 1, silentConnections(1000, nil)},
		hostileCase{"5,000 idle connections", 1, silentConnections(5000, helloFrame)},
		hostileCase{"half a frame, then silence", 1, silentConnections(200, append(bytes.Clone(helloFrame), 0, 0, 16, 0, 34, 0))},
		hostileCase{"HELLO, a byte at a time", 50, byteByByte(helloFrame)},
		hostileCase{"HTTP, a byte at a time", 50, byteByByte([]byte("GET /version HTTP/1.1\r\nHost: a\r\nX: " + strings.Repeat("x", 100)))},
		hostileCase{"HTTP with huge headers", 0, hugeHeaders},
		hostileCase{"HTTP/2 rapid reset", 0, rapidReset},
		hostileCase{"HTTP/2 flood of CONTINUATION", 0, continuationFlood},
		hostileCase{"HTTP/2 garbage", 0, http2Garbage},
	)
}

// shortConnections makes a hundred connections, one after the other. Some do the handshake, some send garbage, and some close at once.
func shortConnections(a *attack) {
	for i := range 100 {
		c := a.dial()
		if c == nil {
			return
		}
		switch i % 4 {
		case 0:
			c.send(helloFrame)
			if f, err := c.read(); err != nil || f.Op != wire.OpWelcome {
				c.t.Errorf("the answer to HELLO is %s, %v", f.Op, err)
			}
		case 1:
			c.send([]byte("\x00garbage"))
		case 2:
			c.send(helloFrame) // and closes before the answer
		}
		c.close()
	}
}

// silentConnections opens connections, sends first on each, and keeps them open.
func silentConnections(connections int, first []byte) func(*attack) {
	return func(a *attack) {
		for range connections {
			c := a.dial()
			if c == nil {
				return
			}
			a.keep(c.conn)
			c.send(first)
		}
		<-a.ctx.Done()
	}
}

// byteByByte sends b with a pause after each byte.
func byteByByte(b []byte) func(*attack) {
	return func(a *attack) {
		c := a.dial()
		if c == nil {
			return
		}
		defer c.close()
		pause := time.NewTicker(20 * time.Millisecond)
		defer pause.Stop()
		for i := range b {
			c.send(b[i : i+1])
			select {
			case <-pause.C:
			case <-a.ctx.Done():
				return
			}
		}
	}
}

// hugeHeaders sends a request with 1 MiB of headers. The node must refuse it before it is complete.
func hugeHeaders(a *attack) {
	c := a.dial()
	if c == nil {
		return
	}
	defer c.close()
	go func() {
		c.send([]byte("GET /version HTTP/1.1\r\nHost: a\r\n"))
		for i := range 256 {
			if _, err := fmt.Fprintf(c.conn, "X-%d: %s\r\n", i, strings.Repeat("x", 4096)); err != nil {
				return
			}
		}
	}()
	answer, err := io.ReadAll(c.conn)
	if len(answer) > 0 && !bytes.HasPrefix(answer, []byte("HTTP/1.1 431")) {
		c.t.Errorf("the answer to headers of 1 MiB is %.60q, %v", answer, err)
	}
}

// http2Conn opens an HTTP/2 connection, and discards what the node sends. ended is closed when the connection has ended.
func (a *attack) http2Conn() (c *rawConn, f *http2.Framer, ended chan struct{}) {
	if c = a.dial(); c == nil {
		return nil, nil, nil
	}
	c.send([]byte(http2.ClientPreface))
	f = http2.NewFramer(c.conn, nil)
	_ = f.WriteSettings()
	ended = make(chan struct{})
	go func() {
		defer close(ended)
		_, _ = io.Copy(io.Discard, c.conn)
	}()
	return c, f, ended
}

func http2Headers(path string) []byte {
	var b bytes.Buffer
	enc := hpack.NewEncoder(&b)
	for _, h := range [][2]string{{":method", "POST"}, {":scheme", "http"}, {":path", path}, {":authority", "a"}, {"content-type", "application/grpc"}, {"te", "trailers"}} {
		_ = enc.WriteField(hpack.HeaderField{Name: h[0], Value: h[1]})
	}
	return b.Bytes()
}

// rapidReset opens calls and cancels each at once (CVE-2023-44487).
func rapidReset(a *attack) {
	c, f, ended := a.http2Conn()
	if c == nil {
		return
	}
	headers := http2Headers("/grpc.health.v1.Health/Watch")
	for id := uint32(1); id < 400; id += 2 {
		if f.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: headers, EndHeaders: true}) != nil ||
			f.WriteRSTStream(id, http2.ErrCodeCancel) != nil {
			break
		}
	}
	c.close()
	<-ended
}

// continuationFlood sends headers without an end (CVE-2023-45288). The node must close the connection.
func continuationFlood(a *attack) {
	c, f, ended := a.http2Conn()
	if c == nil {
		return
	}
	defer c.close()
	headers := http2Headers("/grpc.health.v1.Health/Check")
	err := f.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: headers})
	var more bytes.Buffer
	enc := hpack.NewEncoder(&more)
	for i := range 100 {
		_ = enc.WriteField(hpack.HeaderField{Name: fmt.Sprintf("x-%d", i), Value: strings.Repeat("v", 100), Sensitive: true})
	}
	for sent := 0; err == nil && sent < 64<<20; sent += more.Len() {
		err = f.WriteContinuation(1, false, more.Bytes())
	}
	if err == nil {
		c.t.Error("the node accepted 64 MiB of headers")
		c.close()
	}
	<-ended
}

// http2Garbage sends the preface, then bytes that are not HTTP/2. The node must close the connection.
func http2Garbage(a *attack) {
	c := a.dial()
	if c == nil {
		return
	}
	defer c.close()
	c.send(append([]byte(http2.ClientPreface), bytes.Repeat([]byte{0xff}, 4096)...))
	_, _ = io.Copy(io.Discard, c.conn) // until the connection or its deadline ends
	if _, err := c.conn.Write([]byte{0}); err != nil && os.IsTimeout(err) {
		c.t.Error("the node does not close a connection that sent garbage")
	}
}

const manyPartitions = 256

// TestManyCursors subscribes to all partitions of a stream, until the connection has as many cursors as it may.
func TestManyCursors(t *testing.T) {
	testHostile(t, manyPartitions, hostileCase{"16,384 cursors", 1, func(a *attack) {
		c := a.connect()
		if c == nil {
			return
		}
		defer c.close()
		subscribe := func() {
			c.send((&wire.Subscribe{Filter: "tests", Credit: 1, Start: wire.Start{From: wire.FromNext}}).AppendTo(nil, c.next()))
		}
		for range 16_384 / manyPartitions {
			subscribe()
			if _, ok := c.answer(wire.OpOK); !ok {
				return
			}
		}
		subscribe()
		c.refused(wire.CodeLimit, false)
		c.alive()
	}})
}

// TestTopologyUnread asks for the description of a stream with many partitions, which has thousands of bytes, and reads no answer.
func TestTopologyUnread(t *testing.T) {
	testHostile(t, manyPartitions, hostileCase{"unread descriptions of 256 partitions", 4, unreadMetadata(1)})
}
