//go:build oidc

package oidc

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// shortLifetime lets tokens expire during a test. A client that gets no processor time for a good part of it sends an expired token.
const shortLifetime = 12 * time.Second

// Clients of all protocols publish while their tokens expire, the keys rotate, the issuer stops and a node restarts.
func TestIssuerUnderLoad(t *testing.T) {
	c := startCluster(t)
	c.issuer.setLifetime(t, shortLifetime)
	group := startGroup(t, c)
	l := startLoad(t, c)

	t.Log("the tokens expire")
	l.continuesAfter(t, shortLifetime)

	t.Log("the issuer signs with a new key, and later withdraws the old one")
	c.issuer.control(t, "rotate", "")
	l.continuesAfter(t, shortLifetime)
	c.issuer.control(t, "retire", "")

	t.Log("the clients get long tokens")
	c.issuer.setLifetime(t, time.Hour)
	l.continuesAfter(t, shortLifetime)
	group.checkSteady(t)

	t.Log("the issuer stops")
	kept := c.source("orders")
	_, err := kept.token(t.Context())
	must(t, err)
	c.issuer.stop()
	l.continuesAfter(t, 0)
	group.checkSteady(t)

	t.Log("a node restarts, and accepts new clients with the keys that it has stored")
	restarted := c.Nodes[2]
	restarted.Stop()
	restarted.Start()
	c.admin(t, "cluster", "status", "--wait", harness.Timeout.String())
	for name, connect := range clients {
		if name != "librdkafka" { // a new process has no token
			if err := connect(t, c, restarted.Address(), kept)(harness.Context(t), name+" after the restart"); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
	l.continuesAfter(t, 0)

	acked := l.finish()
	t.Logf("%d records", len(acked))
	await(t, func() error { return group.hasOnce(acked) })
}

// The last of 200 groups gives the permission.
func TestManyGroups(t *testing.T) {
	c := startCluster(t)
	for name, connect := range clients {
		t.Run(name, func(t *testing.T) {
			must(t, connect(t, c, c.Nodes[1].Address(), c.source("crowd"))(harness.Context(t), name))
		})
	}
}

// load has each client publish one record after the other. A failed publish fails the test.
type load struct {
	finish func() (acked []string)

	mu     sync.Mutex
	acked  []string
	latest map[string]time.Time // by client: when it began its last successful publish
}

func startLoad(t *testing.T, c *cluster) *load {
	l := &load{latest: make(map[string]time.Time)}
	var publishers sync.WaitGroup
	var done atomic.Bool
	l.finish = func() []string {
		done.Store(true)
		publishers.Wait()
		return l.acked
	}
	for name, connect := range clients {
		publish := connect(t, c, c.Nodes[0].Address(), c.source("orders"))
		t.Cleanup(func() { l.finish() }) // before the client closes
		publishers.Go(func() {
			pace := time.NewTicker(20 * time.Millisecond)
			defer pace.Stop()
			for i := 0; !done.Load(); i++ {
				<-pace.C
				began, value := time.Now(), fmt.Sprint(name, " ", i)
				ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
				err := publish(ctx, value)
				cancel()
				if err != nil {
					if t.Context().Err() == nil {
						t.Errorf("%s at %s: %v", value, began.Format(time.StampMilli), err)
					}
					return
				}
				l.mu.Lock()
				l.acked, l.latest[name] = append(l.acked, value), began
				l.mu.Unlock()
			}
		})
	}
	return l
}

// continuesAfter waits until each client has completed a publish that started at least d after this call. If d is the lifetime of a
// token, all current tokens have expired by then, so each client must have switched to a new one.
func (l *load) continuesAfter(t *testing.T, d time.Duration) {
	t.Helper()
	from := time.Now().Add(d)
	await(t, func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		for name := range clients {
			if l.latest[name].Before(from) {
				return fmt.Errorf("%s has published nothing since %s", name, l.latest[name].Format(time.StampMilli))
			}
		}
		return nil
	})
}

// group is a Kafka consumer group with one member of franz-go, which reads both streams.
type group struct {
	member     *kgo.Client
	generation int32 // the first one
	closed     atomic.Int64

	mu     sync.Mutex
	places map[string]map[[2]int64]bool // by value: partition and offset
}

func startGroup(t *testing.T, c *cluster) *group {
	g := &group{places: make(map[string]map[[2]int64]bool)}
	g.member = newFranz(t, c, c.Nodes[0].Address(), c.source("orders"), kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders", "jobs"), kgo.WithHooks(g))
	var reading sync.WaitGroup
	t.Cleanup(reading.Wait)
	reading.Go(func() {
		for t.Context().Err() == nil {
			fetches := g.member.PollFetches(t.Context())
			if err := fetches.Err(); err != nil && !errors.Is(err, context.Canceled) {
				t.Errorf("the group: %v", err)
			}
			g.mu.Lock()
			for r := range fetches.RecordsAll() {
				if g.places[string(r.Value)] == nil {
					g.places[string(r.Value)] = make(map[[2]int64]bool)
				}
				g.places[string(r.Value)][[2]int64{int64(r.Partition), r.Offset}] = true
			}
			g.mu.Unlock()
		}
	})
	await(t, func() error {
		if _, g.generation = g.member.GroupMetadata(); g.generation < 1 {
			return errors.New("the member has not joined")
		}
		return nil
	})
	return g
}

// OnBrokerE2E implements kgo.HookBrokerE2E. It counts the requests whose connection has ended.
func (g *group) OnBrokerE2E(_ kgo.BrokerMetadata, _ int16, e kgo.BrokerE2E) {
	if err := e.Err(); err != nil && !errors.Is(err, context.Canceled) {
		g.closed.Add(1)
	}
}

// checkSteady checks that the group has not rebalanced, and that the member has re-authenticated on its connections and lost none.
func (g *group) checkSteady(t *testing.T) {
	t.Helper()
	if _, now := g.member.GroupMetadata(); now != g.generation || g.closed.Load() > 0 {
		t.Errorf("the group went from generation %d to %d, and %d requests lost their connection", g.generation, now, g.closed.Load())
	}
}

// hasOnce returns an error unless the member has read each value at exactly one offset.
func (g *group) hasOnce(values []string) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, value := range values {
		if places := g.places[value]; len(places) != 1 {
			return fmt.Errorf("%q is at these partitions and offsets: %v", value, slices.Collect(maps.Keys(places)))
		}
	}
	return nil
}
