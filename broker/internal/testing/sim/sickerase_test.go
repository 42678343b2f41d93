//go:build sim

package sim

import (
	"context"
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// newPeople returns the leader of the stream "people", which has one record with the key 0.
func newPeople(t *testing.T) (*world, *machine) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "people"})
	must(w.connect().Publish(w.ctx, client.Message{Subject: "people", Key: []byte("0")}))
	return w, w.leader("people")
}

func TestErasureFollowsTheLeader(t *testing.T) {
	for _, fault := range []string{"hungdisk", "freeze"} {
		t.Run(fault, func(t *testing.T) {
			w, m := newPeople(t)
			faults[fault](nil, m)
			began := time.Now()
			w.ok(w.admin(m.next(), eraseKey), "erase")
			if took := time.Since(began); took > 5*time.Second {
				t.Errorf("the call took %v", took)
			}
			if got := must(w.connectOnlyTo(m.next()).Fetch(w.ctx, "people", 0, client.FromFirst())); len(got.Records) > 0 {
				t.Error("the record is still readable")
			}
		})
	}
}

// A node whose disk hangs in a write still takes itself for the leader.
func TestDeposedLeaderDoesNotCount(t *testing.T) {
	w, m := newPeople(t)
	m.disk.Hung = true
	w.succeeds("publish", 3*time.Second, publishOne(w.connect(), "people"))
	asked := m.next()
	w.ok(w.admin(asked, func(ctx context.Context, c *grpc.ClientConn) error {
		counted := must(adminv1.NewStreamServiceClient(c).EraseRecords(ctx, &adminv1.EraseRecordsRequest{Name: "people", Key: []byte("0"), ValidateOnly: true}))
		if len(counted.Erasures) != 1 {
			t.Errorf("the dry run has %v", counted.Erasures)
		}
		leads := uint32(0)
		for _, n := range must(adminv1.NewClusterServiceClient(c).GetCluster(ctx, &adminv1.GetClusterRequest{})).Cluster.Nodes {
			leads += n.Leads
		}
		if leads != 1 {
			t.Errorf("one partition has %d leaders", leads)
		}
		return nil
	}), "look")

	w.ok(w.admin(asked, eraseKey), "erase")
	asked.next().stop()
	asked.stop()
	asked.start()
	for range 20 {
		if w.admin(asked, erasuresEnded) == nil {
			t.Fatal("the erasure counts as finished, but the hung disk has the record")
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func TestDeposedLeaderReportsNoEnd(t *testing.T) {
	for _, fault := range []string{"hungdisk", "isolate"} {
		t.Run(fault, func(t *testing.T) {
			w, m := newPeople(t)
			faults[fault](nil, m)
			w.succeeds("publish", 3*time.Second, publishOne(w.connectOnlyTo(m.next()), "people"))
			go func() { _ = w.admin(m.next(), eraseKey) }()
			w.until("the erasure", func() bool { return m.next().replica(1, 0).Erasures.Unfinished() })
			if w.admin(m, erasuresEnded) == nil {
				t.Error("the erasure counts as finished, but the former leader has the record")
			}
		})
	}
}

// The partition knows the erasure while a node is down, and the catalog remembers it after its end.
func TestRepeatedErasureErasesNoMore(t *testing.T) {
	for _, ends := range []bool{false, true} {
		t.Run(fmt.Sprint("ends=", ends), func(t *testing.T) {
			w := newWorld(t)
			w.boot(3)
			w.storeRecords(3)
			m := w.leader("a")
			if !ends {
				m.next().stop()
			}
			end := m.replicaOfA().High()
			request := &adminv1.EraseRecordsRequest{Name: "a", RequestId: "once", Before: &adminv1.EraseRecordsRequest_Next{Next: true}}
			purge := func(ctx context.Context, c *grpc.ClientConn) error {
				got, err := adminv1.NewStreamServiceClient(c).EraseRecords(ctx, request)
				if start := m.replicaOfA().Start(); err == nil && (got.Erasures[0].Below != end || start != end) {
					t.Errorf("the answer is %v, and the log starts at %d; want %d", got.Erasures, start, end)
				}
				return err
			}
			w.ok(w.admin(m, purge), "purge")
			w.succeeds("publish", time.Second, publishOne(w.connectOnlyTo(m), "a"))
			if ends {
				w.until("the end", func() bool { return !m.replicaOfA().Erasures.Unfinished() })
				m.next().next().restart()
				w.await("restart", patience, w.settled)
			}
			w.ok(w.admin(m.next().next(), purge), "repeat")
			for _, request = range []*adminv1.EraseRecordsRequest{
				{Name: "a", RequestId: "once", Key: []byte("another key")},
				{Name: "a", RequestId: "once", Before: &adminv1.EraseRecordsRequest_Offset{Offset: end + 1}},
			} {
				if err := w.admin(m, purge); status.Code(err) != codes.InvalidArgument {
					t.Errorf("%v: %v", request, err)
				}
			}
		})
	}
}

// An id can return if the catalog does not remember it.
func TestErasureWithAForgottenID(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	m, c := w.leader("a"), w.connect()
	for _, secret := range []string{"first secret", "second secret"} {
		must(c.Publish(w.ctx, client.Message{Subject: "a", Key: []byte("k"), Value: []byte(secret)}))
		must(m.node().Jobs.Erase(w.ctx, api.Erase{ID: "again", Stream: m.replicaOfA().Stream().ID, Key: []byte("k")}))
		w.await("erase", time.Minute, func() error { return w.erased(secret) })
	}
}

func TestOnlyOneOfTwoErasuresGetsAnID(t *testing.T) {
	w := newCluster(t, 3)
	w.storeRecords(3)
	m := w.leader("a")
	for _, m := range w.machines {
		m.disk.SyncTime = 20 * time.Millisecond // so both calls find no erasure
	}
	results := make(chan codes.Code)
	for _, key := range []string{"one", "other"} {
		go func() {
			results <- status.Code(w.admin(m, func(ctx context.Context, c *grpc.ClientConn) error {
				return errorOf(adminv1.NewStreamServiceClient(c).EraseRecords(ctx, &adminv1.EraseRecordsRequest{Name: "a", Key: []byte(key), RequestId: "same"}))
			}))
		}()
	}
	if a, b := <-results, <-results; min(a, b) != codes.OK || max(a, b) != codes.InvalidArgument {
		t.Errorf("the calls end with %v and %v", a, b)
	}
}
