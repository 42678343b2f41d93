package outbox

import (
	"io"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/memory"
)

// While the node holds bytes back for a quota, the client is not stuck, and no sender pauses for it.
func TestPaceIsNoSlowClient(t *testing.T) {
	const most = 1000
	var b Box
	b.Init(func(int64) int64 { return most }, func() { t.Error("the box overflows") })
	add := func(n int) (ahead bool) {
		b.Add(&ahead, func(to []byte) []byte { return append(to, make([]byte, n)...) })
		return ahead
	}
	if !add(most / 2) {
		t.Error("a sender does not pause for a client without a quota")
	}
	b.Write(io.Discard, func(_, _ int, waiting func()) int {
		waiting()
		if add(1) || b.Stuck(time.Now().Add(time.Hour), time.Minute) {
			t.Error("the wait counts as one for the client")
		}
		b.Stop()
		return 1
	}, new(memory.Account))
}
