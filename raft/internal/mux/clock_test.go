package mux

import (
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testing/testenv"
)

// Nodes judge each other by time.Since(Link.Heard), which follows the wall clock unless Heard has a monotonic reading.
func TestHeardIsMonotonic(t *testing.T) {
	n, changes := newMuxNet(t, true), make(chan Link, 16)
	n.add("2.1")
	n.add("1.1", links(changes)).Connect("2.1")
	up := nextLink(t, changes)
	n.cut("1.1")
	for _, l := range []Link{up, nextLink(t, changes)} {
		if !strings.Contains(l.Heard.String(), " m=") {
			t.Errorf("Heard has no monotonic reading: %+v", l)
		}
	}
}

func TestSilenceIgnoresAStepOfTheWallClock(t *testing.T) {
	const day = 24 * 60 * 60
	for _, step := range []int64{-day, day} {
		c, before := &muxConn{peer: newPeerActivity()}, time.Now()
		c.noteArrival()
		c.peer.clock.zero = testenv.Stepped(t, c.peer.clock.zero, step)
		if silence := c.silence(); silence < 0 || silence > time.Since(before) {
			t.Errorf("after a step of %d s, the silence is %v", step, silence)
		}
		if heard := c.lastHeard(); heard.Round(0).Sub(before).Abs() > time.Hour {
			t.Errorf("after a step of %d s, bytes of %v were heard at %v", step, before, heard)
		}
	}
}
