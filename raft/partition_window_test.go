package raft

import (
	"bytes"
	"testing"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft/internal/entryfmt"
)

// An id counts for exactly its window: in a busy partition and in an idle one, and also after the replica has read a snapshot.
func TestIDWindow(t *testing.T) {
	for _, window := range []time.Duration{5 * time.Second, idRetention, 10 * time.Minute} {
		for _, busy := range []bool{false, true} {
			s := scripted(t, 1)
			now := time.UnixMilli(1e12)
			s.p.cfg.Clock = func() time.Time { return now }
			within := func(name string) *Pending {
				pend := named(name)
				pend.Window = window
				return pend
			}
			store := func(pend *Pending) {
				t.Helper()
				must(t, s.offer(pend))
				s.commit(s.take(), 1)
			}
			pass := func(d time.Duration) {
				for end := now.Add(d); now.Before(end); {
					if now = now.Add(min(time.Second, end.Sub(now))); busy || now.Equal(end) {
						store(named(""))
					}
				}
				var err error
				s.p.state, err = decodeState(s.p.state.encode(), defaultLimits)
				must(t, err)
			}
			store(named("older")) // without a window
			for range 2 {
				first := s.p.state.end
				store(within("a"))
				pass(window - time.Millisecond)
				wantDuplicates(t, s.offer(within("a")), DuplicateRecord{0, first})
				pass(time.Millisecond)
			}
			store(within("a"))
		}
	}
}

// Only a batch with a window gives the entry and the state their higher versions.
func TestIDWindowFormats(t *testing.T) {
	s := scripted(t, 1)
	for _, keep := range []bool{false, true} {
		pend := named(map[bool]string{false: "a", true: "b"}[keep])
		if keep {
			pend.Window = time.Hour
		}
		must(t, s.offer(pend))
		e, state := s.commit(s.take(), 1), s.p.state.encode()
		if want := map[bool][2]byte{false: {2, 5}, true: {4, 6}}[keep]; [2]byte{e.Payload[0], state[0]} != want {
			t.Errorf("the entry has version %d and the state %d, want %d", e.Payload[0], state[0], want)
		}
		_, err := entryfmt.Parse(e.Payload)
		must(t, err)
		if _, err := entryfmt.Parse(append(bytes.Clone(e.Payload[:len(e.Payload)-8]), make([]byte, 8)...)); keep && err == nil {
			t.Error("an entry has a window of 0")
		}
	}
}

// stateWithWindow is a seed for the fuzzer of states.
func stateWithWindow() *partitionState {
	s := stateWithIDs([]byte("data"))
	s.ids.keep = 600_000
	s.ids.add(storedID{id: wire.IDOf("timed"), offset: 200, clock: 50, time: 1e12})
	return s
}
