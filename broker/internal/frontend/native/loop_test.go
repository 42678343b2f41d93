package native_test

import (
	"sync"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/native"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
)

// What is posted while the node ends, or after that, must not wake a loop: gnet would write to whatever file has the number of the loop's
// descriptor by then.
func TestPostsAfterTheEnd(t *testing.T) {
	core, logs := observer.New(zapcore.ErrorLevel)
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.Logger = zap.New(core) })
	for range 2 * len(n.Server.Loops()) {
		Connect(t, n)
	}
	var posters sync.WaitGroup
	done := make(chan struct{})
	for range 4 {
		posters.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
					n.Server.EachLoop(func(*native.Loop) {})
				}
			}
		})
	}
	StopNode(t, n)
	close(done)
	posters.Wait()
	for _, l := range n.Server.Loops() {
		l.Mu().Lock()
		*l.Waking() = false // as if nothing had been posted since the loop ended
		l.Mu().Unlock()
		l.Post(func() { t.Error("a loop runs after its end") })
	}
	if all := logs.All(); len(all) != 0 {
		t.Error(all)
	}
}
