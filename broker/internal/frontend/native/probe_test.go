package native_test

import (
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/native"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
)

// Both probes find a loop that hangs, and do not hang themselves. When the loop goes on, they pass again.
func TestHungLoop(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	Connect(t, n)
	var hung *native.Loop
	for _, l := range n.Server.Loops() {
		l.Mu().Lock()
		if l.Events() != nil {
			hung = l
		}
		l.Mu().Unlock()
	}
	let, stuck := make(chan struct{}), make(chan struct{})
	hung.Post(func() { close(stuck); <-let })
	<-stuck
	waits := func() *native.Probe {
		hung.Probe().Mu().Lock()
		defer hung.Probe().Mu().Unlock()
		return hung.Probe().Pending()
	}
	var question *native.Probe
	for i := range 2 { // without HTTP, as a request might come to the loop that hangs
		if err := n.Server.CheckLoops(); err == nil || !strings.Contains(err.Error(), "has not answered for") {
			t.Errorf("a hung loop: %v", err)
		}
		if i == 0 {
			question = waits()
		}
	}
	if question == nil || waits() != question {
		t.Error("a loop that hangs was asked a second time")
	}
	close(let)
	for deadline := time.Now().Add(Patience); n.Server.CheckLoops() != nil; {
		if time.Now().After(deadline) {
			t.Fatal("the loop goes on, but the check still fails")
		}
	}
	AwaitHTTP(t, n, "/livez", 200, "ok")
}
