package h2flow

import (
	"bytes"
	"encoding/binary"
	"io"
	"math"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/internal/network/link"
)

// taped is a connection that reads from one buffer and writes to another.
type taped struct {
	net.Conn
	in, out bytes.Buffer
}

func (c *taped) Read(b []byte) (int, error)  { return c.in.Read(b) }
func (c *taped) Write(b []byte) (int, error) { return c.out.Write(b) }

// meteredCall returns a meter with a call on stream 1.
func meteredCall(budgets *memory.Memory) (*taped, *Meter, *window) {
	conn := new(taped)
	m := NewMeter(conn, budgets)
	m.lastHeadersStream, m.inLeft = 1, 0
	m.settingsSent.Store(new(time.Now()))
	c, _ := m.Begin("", nil) // the first calls are free
	return conn, m, &c.window
}

func frameOfCall(kind, flags byte, payload ...byte) []byte {
	return append([]byte{0, byte(len(payload) >> 8), byte(len(payload)), kind, flags, 0, 0, 0, 1}, payload...)
}

func requestOf(size int) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(size)), make([]byte, size)...)
}

func TestWindowGrowsWithinTheBudget(t *testing.T) {
	for _, c := range []struct {
		name             string
		limit            int64
		roundTrip, pause time.Duration
		want             int64
	}{
		{"far", 4 << 30, time.Second, 0, link.MaxWindow},
		{"little memory", 24 << 20, time.Second, 0, 2 << 20},
		{"near", 4 << 30, link.Far / 2, 0, streamWindow},
		{"slow handler", 4 << 30, time.Second, time.Second, streamWindow},
	} {
		synctest.Test(t, func(t *testing.T) {
			budgets, request := memory.New(c.limit), requestOf(32<<10)
			_, m, w := meteredCall(budgets)
			m.roundTrip.Store(int64(c.roundTrip))
			for range 2000 {
				w.noteArrived(request)
				<-time.After(c.pause)
				w.noteTaken(int64(len(request)))
			}
			if w.size != c.want || w.granted > w.taken+c.want {
				t.Errorf("%s: the window is %d, and %d bytes are granted; want %d", c.name, w.size, w.granted-w.taken, c.want)
			}
			if m.end(1); budgets.State.Used() != 0 {
				t.Errorf("%s: the ended call keeps %d bytes", c.name, budgets.State.Used())
			}
		})
	}
}

// However gRPC splits its writes, a grant comes between two frames, and not within a header block.
func TestGrantsComeBetweenFrames(t *testing.T) {
	headers := slices.Concat(frameOfCall(frameHeaders, 0, 1, 2), frameOfCall(frameContinuation, flagEndHeaders, 3))
	all := slices.Concat(headers, frameOfCall(frameWindowUpdate, 0, 4, 0, 0, 0))
	least, grant := frameOfCall(frameWindowUpdate, 0, minUpdate...), frameOfCall(frameWindowUpdate, 0, 0, 0, 0, 7)
	for cut := 1; cut < len(all); cut++ {
		synctest.Test(t, func(t *testing.T) {
			conn, m, _ := meteredCall(memory.New(math.MaxInt64))
			_, _ = m.Write(all[:cut])
			m.grant(1, 7)
			synctest.Wait()
			_, _ = m.Write(all[cut:])
			want := slices.Concat(headers, least, grant)
			if cut == len(headers) {
				want = slices.Concat(headers, grant, least)
			}
			if !bytes.Equal(conn.out.Bytes(), want) {
				t.Errorf("cut at %d: got %x, want %x", cut, conn.out.Bytes(), want)
			}
		})
	}
}

// The window finds the same requests in any frames, with any padding.
func FuzzWindow(f *testing.F) {
	f.Add(slices.Concat(requestOf(0), requestOf(9), requestOf(300)[:20]), uint8(2), uint8(3))
	f.Fuzz(func(t *testing.T, data []byte, size, padding uint8) {
		conn, m, w := meteredCall(memory.New(math.MaxInt64))
		for piece := range slices.Chunk(data, int(size)+1) {
			conn.in.Write(frameOfCall(frameData, flagPadded, slices.Concat([]byte{padding}, piece, make([]byte, padding))...))
		}
		_, _ = io.CopyBuffer(struct{ io.Writer }{io.Discard}, m, make([]byte, 7))
		var start, end int64
		for end+prefixBytes <= int64(len(data)) {
			start, end = end, end+prefixBytes+int64(binary.BigEndian.Uint32(data[end+1:]))
		}
		if w.arrived != int64(len(data)) || w.start != start || w.end != end {
			t.Errorf("got %d bytes and a request at [%d, %d), want %d and [%d, %d)", w.arrived, w.start, w.end, len(data), start, end)
		}
	})
}

func TestFirstWriteNeedsSettings(t *testing.T) {
	write := func(first []byte) (sent []byte, refusal any) {
		defer func() { refusal = recover() }()
		conn := new(taped)
		_, _ = NewMeter(conn, memory.New(math.MaxInt64)).Write(first)
		return conn.out.Bytes(), nil
	}
	theirs, want := frameOfCall(frameSettings, 0, windowSetting(GRPCWindow)...), frameOfCall(frameSettings, 0, windowSetting(streamWindow)...)
	if got, refusal := write(theirs); !bytes.Equal(got, want) {
		t.Errorf("got %x and %v, want %x", got, refusal, want)
	}
	for _, first := range [][]byte{theirs[:headerBytes], want, frameOfCall(frameData, 0, windowSetting(GRPCWindow)...)} {
		if _, refusal := write(first); refusal == nil {
			t.Errorf("%x is sent", first)
		}
	}
}
