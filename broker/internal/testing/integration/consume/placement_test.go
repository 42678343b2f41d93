//go:build sim || faults

package consume_test

import (
	"cmp"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/admin"
)

func TestPlacement(t *testing.T) {
	s := openShop(t)
	to := func(m client.Message, want error) client.Ack {
		t.Helper()
		m.Subject = cmp.Or(m.Subject, "orders")
		ack, err := s.Publish(s.ctx, m)
		s.is(err, want)
		return ack
	}
	spread, key := client.Message{Placement: client.Spread()}, []byte("k")
	if first := to(spread, nil); to(spread, nil).Partition == first.Partition {
		t.Error("two spread messages are in one partition")
	}
	spread.ID = "once"
	if to(spread, nil); !to(spread, nil).Duplicate {
		t.Error("a spread message with an ID is stored twice")
	}
	for n := range uint32(2) {
		if ack := to(client.Message{Key: key, Placement: client.ToPartition(n)}, nil); ack.Partition != n {
			t.Errorf("%v, want partition %d", ack, n)
		}
	}
	to(client.Message{Placement: client.ToPartition(2)}, client.ErrUnknownPartition)
	to(client.Message{Key: key, Placement: client.Spread()}, client.ErrMalformed)
	_, err := s.PublishAll(s.ctx, client.Message{Subject: "orders"}, client.Message{Subject: "orders", Placement: client.ToPartition(1)})
	s.is(err, client.ErrMalformed)
	s.is(s.admin.CreateOrUpdateStream(s.ctx, admin.Stream{Name: "users", Partitions: 2, KeepLatest: 1}), nil)
	to(client.Message{Subject: "users", Key: key, Placement: client.ToPartition(0)}, client.ErrUnsupported)
	if got := s.Stats(); got.Published != 5 || got.Duplicates != 1 || got.Failed != 0 || got.InFlightBytes != 0 {
		t.Errorf("%+v", got)
	}
}
