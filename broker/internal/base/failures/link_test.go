package failures

import (
	"math"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/diagnose"
)

func TestCheckLink(t *testing.T) {
	const ms = time.Millisecond
	for name, x := range map[string]struct {
		state sys.TCPState
		want  string
	}{
		"not known":          {},
		"far":                {state: sys.TCPState{Sent: 100, RoundTrip: 340 * ms, LeastRoundTrip: 300 * ms}},
		"one lost packet":    {state: sys.TCPState{Sent: 5, Resent: 1}},
		"idle after a burst": {state: sys.TCPState{RoundTrip: 400 * ms, LeastRoundTrip: ms}},
		"short outage":       {state: sys.TCPState{Sent: 4, Resent: 4, Unanswered: 9 * time.Second}},
		"congested":          {sys.TCPState{Sent: 100, RoundTrip: 400 * ms, LeastRoundTrip: ms}, diagnose.ClientSlow},
		"lossy":              {sys.TCPState{Sent: 100, Resent: 5}, diagnose.ClientSlow},
		"vanished":           {sys.TCPState{Sent: 1, Resent: 1, Unanswered: 11 * time.Second}, diagnose.ClientLost},
	} {
		b, link, got := new(Book), Link{sent: math.MaxUint32, resent: 1000}, ""
		x.state.Sent, x.state.Resent = x.state.Sent+link.sent, x.state.Resent+link.resent
		vanished := b.CheckLink(&link, new(auth.Identity), x.state)
		for _, f := range b.Recent() {
			got += f.Kind
		}
		if got != x.want || vanished != (x.want == diagnose.ClientLost) {
			t.Errorf("%s: counted %q, want %q; vanished: %t", name, got, x.want, vanished)
		}
	}
}
