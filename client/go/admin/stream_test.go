package admin_test

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/brokertest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/admin"
)

func TestCreateOrUpdateStream(t *testing.T) {
	ctx, nodes := t.Context(), brokertest.Start(t, brokertest.WithNodes(3))
	a := admin.New(nodes.Client())
	put := func(s admin.Stream, want error) {
		t.Helper()
		s.Name = "orders"
		if err := a.CreateOrUpdateStream(ctx, s); !errors.Is(err, want) {
			t.Errorf("%+v: %v, want %v", s, err, want)
		}
	}
	var instances sync.WaitGroup
	for range 5 {
		instances.Go(func() { put(admin.Stream{Partitions: 2, MaxAge: time.Hour, MaxRecords: 1000}, nil) })
	}
	instances.Wait()
	put(admin.Stream{Partitions: 3, MaxRecords: admin.None}, nil)
	put(admin.Stream{Partitions: 2}, client.ErrUnsupported)
	put(admin.Stream{Partitions: 4, AllowMorePartitions: true}, nil)
	put(admin.Stream{Partitions: 2, AllowMorePartitions: true, MaxBytes: 1 << 30}, nil)
	put(admin.Stream{MaxAge: -time.Hour}, client.ErrMalformed)
	put(admin.Stream{Subjects: []string{"orders.new"}}, client.ErrUnsupported)
	nodes.KillLeader(t, "orders", 0)
	put(admin.Stream{Subjects: []string{"orders.new"}, RemoveSubjects: true}, nil)
	st, err := nodes.Client().Stream(ctx, "orders")
	if err != nil || len(st.Partitions) != 4 || st.MaxBytes != 1<<30 || st.MaxAge != time.Hour || st.MaxRecords != 0 || len(st.Subjects) != 1 {
		t.Errorf("%+v, %v", st, err)
	}
	a.Close()
	put(admin.Stream{}, client.ErrClosed)
}
