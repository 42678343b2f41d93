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
	isUpdate  bool       // that payload is a WINDOW_UPDATE for a call
	continues bool       // a CONTINUATION has to follow
}

// betweenFrames reports whether another frame may be inserted here.
func (o *output) betweenFrames() bool { return o.left == 0 && len(o.header) == 0 && !o.continues }

// minUpdate replaces the payload of gRPC's own rare window updates. An increment of 0 is not allowed.
var minUpdate = []byte{0, 0, 0, 1}

// windowSetting encodes SETTINGS_INITIAL_WINDOW_SIZE.
func windowSetting(size uint32) []byte { return binary.BigEndian.AppendUint32([]byte{0, 4}, size) }

// withOwnWindow returns gRPC's first write, with streamWindow instead of GRPCWindow in its SETTINGS frame. With gRPC's
// window, clients could send past the memory budgets. It panics if the frame is missing; that depends only on the
// build, so no client can cause it.
func withOwnWindow(first []byte) []byte {
	if theirs := windowSetting(GRPCWindow); len(first) > headerBytes {
		length, kind, _, _ := parseHeader(first)
		if kind == frameSettings && bytes.Contains(first[:min(len(first), headerBytes+length)], theirs) {
			return bytes.Replace(first, theirs, windowSetting(streamWindow), 1)
		}
	}
	panic(fmt.Sprintf("h2flow: the first write of gRPC has no SETTINGS with the window %d: %.64x", GRPCWindow, first))
}

// Write sends the frames of gRPC. It replaces gRPC's flow control of calls with that of the type window.
func (m *Meter) Write(b []byte) (int, error) {
	o := &m.out
	o.mu.Lock()
	defer o.mu.Unlock()
	size := len(b)
	if m.settingsSent.Load() == nil { // the first write has the SETTINGS
		m.settingsSent.Store(new(time.Now()))
		b = withOwnWindow(b)
	}
	lastBoundary := -1 // the last position between two frames
	for at := 0; at < len(b); {
		if n := min(len(b)-at, o.left); n > 0 { // within a payload
			if o.isUpdate {
				// gRPC's own update must not open the client's window. The frame's header may be written already, so
				// the frame stays, with the smallest increment.
				b = slices.Concat(b[:at], minUpdate[len(minUpdate)-o.left:][:n], b[at+n:])
			}
			at += n
			o.left -= n
		} else { // within a header
			n = min(len(b)-at, headerBytes-len(o.header))
			o.header = append(o.header, b[at:at+n]...)
			at += n
			if len(o.header) == headerBytes {
				m.beginFrameLocked()
			}
		}
		if o.betweenFrames() {
			lastBoundary = at
		}
	}
	if lastBoundary >= 0 {
		// The node's own window updates can only go between two of gRPC's frames.
		if updates := m.takeGrants(); updates != nil {
			b = slices.Concat(b[:lastBoundary], updates, b[lastBoundary:])
		}
	}
	n, err := m.Conn.Write(b)
	// b may have grown by those updates, and a Write must not report more bytes than it was given.
	return min(n, size), err
}

// beginFrameLocked counts the frame whose header is complete.
func (m *Meter) beginFrameLocked() {
	o := &m.out
	length, kind, flags, stream := parseHeader(o.header)
	o.header = o.header[:0]
	o.left = length
	o.isUpdate = kind == frameWindowUpdate && stream != 0
	o.continues = (kind == frameHeaders || kind == frameContinuation) && flags&flagEndHeaders == 0
	endsCall := kind == frameReset || (kind == frameHeaders && flags&flagEndStream != 0)
	if endsCall {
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
	if !m.out.betweenFrames() {
		return // granting stays set, and Write sends the grants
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
		frames = append(frames, 0, 0, 4, frameWindowUpdate, 0) // the length 4, the type, and no flags
		frames = binary.BigEndian.AppendUint32(frames, stream)
		frames = binary.BigEndian.AppendUint32(frames, m.grants[stream])
	}
	clear(m.grants)
	return frames
}
