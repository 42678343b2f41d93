package outbox

import (
	"bytes"
	"io"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/large"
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

func TestPauseForALargeMessageHoldsNoMemory(t *testing.T) {
	var b Box
	b.Init(func(int64) int64 { return 1 << 20 }, func() { t.Error("the box overflows") })
	line, data := &memory.New(1<<30).LargeOut, make([]byte, 3<<20)
	hold := large.NewPool(line).Force(len(data))
	b.AddLarge(hold, func(to []byte) []byte { return append(to, '>') }, data)
	hold.Release()
	var socket bytes.Buffer
	paced := 0
	b.Write(&socket, func(most, _ int, _ func()) int {
		if paced == 1 && (line.Used() > 0 || socket.Len() != 1+len(data) || b.HasRoom(make(chan struct{}, 1), false)) {
			t.Errorf("at the pause, %d bytes are written and %d are held; or the box takes the next message", socket.Len(), line.Used())
		}
		if paced += most; paced > len(data) {
			b.Stop()
		}
		return most
	}, new(memory.Account))
	if paced != 1+len(data) {
		t.Errorf("the client has paid for %d bytes", paced)
	}
}
