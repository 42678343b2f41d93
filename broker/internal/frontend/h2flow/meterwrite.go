package h2flow

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"
)

// output is the state of the frames that a meter writes.
type output struct {
	mu        sync.Mutex // held during a write; taken before meter.mu
	header    []byte     // the beginning of a header whose rest comes with the next write
	left      int        // bytes of the present payload that gRPC has not written
	update    bool       // that payload is a WINDOW_UPDATE for a call
	continues bool       // a CONTINUATION has to follow
}

// between reports whether another frame may be inserted here.
func (o *output) between() bool { return o.left == 0 && len(o.header) == 0 && !o.continues }

// leastUpdate replaces the payload of gRPC's own rare window updates. An increment of 0 is not allowed.
var leastUpdate = []byte{0, 0, 0, 1}

// windowSetting encodes SETTINGS_INITIAL_WINDOW_SIZE.
func windowSetting(size uint32) []byte { return binary.BigEndian.AppendUint32([]byte{0, 4}, size) }

// withOwnWindow returns gRPC's first write with streamWindow in its SETTINGS. They depend only on the build, so no client
// can cause the panic. With gRPC's window, clients could send past the memory budgets.
func withOwnWindow(first []byte) []byte {
	if theirs := windowSetting(GRPCWindow); len(first) > headerBytes {
		length, kind, _, _ := parseHeader(first)
		if kind == frameSettings && bytes.Contains(first[:min(len(first), headerBytes+length)], theirs) {
			return bytes.Replace(first, theirs, windowSetting(streamWindow), 1)
		}
	}
	panic(fmt.Sprintf("h2flow: the first write of gRPC has no SETTINGS with the window %d: %.64x", GRPCWindow, first))
}

// Write sends the frames of gRPC, with the flow control of window in place of its own.
func (m *Meter) Write(b []byte) (int, error) {
	o := &m.out
	o.mu.Lock()
	defer o.mu.Unlock()
	size := len(b)
	if m.greeted.Load() == nil { // the first write has the SETTINGS
		m.greeted.Store(new(time.Now()))
		b = withOwnWindow(b)
	}
	gap := -1 // the last position between two frames
	for at := 0; at < len(b); {
		if n := min(len(b)-at, o.left); n > 0 {
			if o.update {
				b = slices.Concat(b[:at], leastUpdate[len(leastUpdate)-o.left:][:n], b[at+n:])
			}
			at, o.left = at+n, o.left-n
		} else {
			n = min(len(b)-at, headerBytes-len(o.header))
			o.header = append(o.header, b[at:at+n]...)
			at += n
			if len(o.header) == headerBytes {
				m.frameLeavesLocked()
			}
		}
		if o.between() {
			gap = at
		}
	}
	if gap >= 0 {
		if updates := m.takeGrants(); updates != nil {
			b = slices.Concat(b[:gap], updates, b[gap:])
		}
	}
	n, err := m.Conn.Write(b)
	return min(n, size), err
}

// frameLeavesLocked counts the frame whose header is complete.
func (m *Meter) frameLeavesLocked() {
	o := &m.out
	length, kind, flags, stream := parseHeader(o.header)
	o.header = o.header[:0]
	o.left = length
	o.update = kind == frameWindowUpdate && stream != 0
	o.continues = (kind == frameHeaders || kind == frameContinuation) && flags&flagEndHeaders == 0
	if kind == frameReset || kind == frameHeaders && flags&flagEndStream != 0 {
		m.end(stream)
	} else if c := m.call(stream); c != nil && kind == frameData {
		c.transit.Add(-int64(length))
		c.sent.Add(int64(length))
	}
}

// grant lets the client of a call send more bytes. It does not block.
func (m *Meter) grant(stream uint32, bytes int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.calls[stream] == nil {
		return
	}
	m.grants[stream] += uint32(bytes)
	if !m.granting {
		m.granting = true
		go m.writeGrants() // ends with the connection at the latest
	}
}

// writeGrants sends the grants. If gRPC is within a frame, its next write takes them along.
func (m *Meter) writeGrants() {
	m.out.mu.Lock()
	defer m.out.mu.Unlock()
	if !m.out.between() {
		return
	}
	if updates := m.takeGrants(); updates != nil {
		_, _ = m.Conn.Write(updates) // gRPC meets the same error
	}
}

// takeGrants returns a WINDOW_UPDATE for each grant that is not sent yet.
func (m *Meter) takeGrants() (frames []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.granting = false
	if len(m.grants) == 0 {
		return nil
	}
	for _, stream := range slices.Sorted(maps.Keys(m.grants)) {
		frames = append(frames, 0, 0, 4, frameWindowUpdate, 0)
		frames = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(frames, stream), m.grants[stream])
	}
	clear(m.grants)
	return frames
}
