//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/client/go/admin"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestAdminClientWaitsForAllPartitions(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a", Partitions: 3, Replicas: 1})
	a := admin.New(w.connect())
	defer a.Close()
	w.ok(a.CreateConsumer(w.ctx, admin.Consumer{Name: "billing", Filters: []string{"a"}}), "create")
	w.leader("a").kill()
	briefly := func() context.Context {
		ctx, cancel := context.WithTimeout(w.ctx, 10*time.Second)
		t.Cleanup(cancel)
		return ctx
	}
	lag, err := a.ConsumerLag(briefly(), "billing")
	if !errors.Is(err, admin.ErrIncomplete) || !errors.Is(err, context.DeadlineExceeded) || len(lag.Partitions) != 2 {
		t.Errorf("the lag while a partition is down: %+v, %v", lag, err)
	}
	if all, err := a.ListConsumers(briefly()); !errors.Is(err, admin.ErrIncomplete) || len(all) != 1 || all[0].UnknownPartitions != 1 {
		t.Errorf("the list while a partition is down: %+v, %v", all, err)
	}
	time.AfterFunc(3*time.Second, w.heal)
	if lag, err = a.ConsumerLag(w.ctx, "billing"); err != nil || len(lag.Partitions) != 3 {
		t.Errorf("the lag when it returns: %+v, %v", lag, err)
	}
}

func TestAdminClientListsAllPages(t *testing.T) {
	const count = 1001
	w := newCluster(t, 1)
	w.create(&adminv1.Stream{Name: "a"})
	a := admin.New(w.connect())
	defer a.Close()
	var calls sync.WaitGroup
	for i := range count {
		calls.Go(func() {
			w.ok(a.CreateConsumer(w.ctx, admin.Consumer{Name: fmt.Sprint("c", i), Filters: []string{"a"}}), "create")
		})
		if i%20 == 0 {
			calls.Wait()
		}
	}
	calls.Wait()
	if all, err := a.ListConsumers(w.ctx); err != nil || len(all) != count {
		t.Errorf("%d consumers, %v; want %d", len(all), err, count)
	}
}
