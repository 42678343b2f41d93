//go:build long

package test

import (
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

// TestClusterKV kills the leader of a key-value store with SIGKILL, twice, while programs count in one key and create others. No count is lost or
// counted twice, and each key has exactly one creator.
func TestClusterKV(t *testing.T) {
	t.Parallel()
	const programs, each = 4, 150
	c := harness.NewCluster(t, harness.ClusterConfig{})
	ctx := harness.Context(t)
	if _, err := harness.Connect(t, c.Addresses()).CreateStream(ctx, client.StreamConfig{Name: "users", KeepLatest: 1}); err != nil {
		t.Fatal(err)
	}
	journal := harness.NewJournal(1, "users", 1)
	var creators [each]atomic.Int32
	var counted atomic.Int32
	changes := make(chan struct{}, programs*each)
	var work sync.WaitGroup
	for range programs {
		users := harness.Connect(t, c.Addresses()).KV("users")
		work.Go(func() {
			for n := range each {
				switch _, err := users.Create(ctx, fmt.Sprint("key-", n), nil); {
				case err == nil:
					creators[n].Add(1)
				case !errors.Is(err, client.ErrKeyChanged):
					t.Error(err)
					return
				}
				for {
					e, err := users.Get(ctx, "count")
					if errors.Is(err, client.ErrUnknownKey) {
						_, err = users.Create(ctx, "count", []byte("1"))
					} else if err == nil {
						have, _ := strconv.Atoi(string(e.Value))
						_, err = users.Update(ctx, "count", []byte(strconv.Itoa(have+1)), e.Revision)
					}
					if err == nil {
						break
					}
					if !errors.Is(err, client.ErrKeyChanged) {
						t.Error(err)
						return
					}
				}
				counted.Add(1)
				changes <- struct{}{}
			}
		})
	}
	ended := make(chan struct{})
	go func() {
		work.Wait()
		close(ended)
	}()
	await := func(n int) {
		for range n {
			select {
			case <-changes:
			case <-ended:
			}
		}
	}
	for range 2 {
		await(programs * each / 4)
		leader := c.Leader(journal, 0)
		leader.Kill()
		await(programs * each / 6)
		c.Start(leader)
	}
	<-ended
	users := harness.Connect(t, c.Addresses()).KV("users")
	if e, err := users.Get(ctx, "count"); err != nil || string(e.Value) != strconv.Itoa(int(counted.Load())) || counted.Load() != programs*each {
		t.Errorf("the count is %s after %d changes: %v", e.Value, counted.Load(), err)
	}
	for n := range creators {
		if got := creators[n].Load(); got != 1 {
			t.Errorf("key-%d was created %d times", n, got)
		}
	}
	if keys, err := users.Keys(ctx); err != nil || len(keys) != each+1 {
		t.Errorf("%d keys, %v", len(keys), err)
	}
}
