package access_test

import (
	"errors"
	"strconv"
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
)

// The records share batches, and several batches are in flight.
func TestDeniedRecordsFailAlone(t *testing.T) {
	ca := NewCA(t)
	n := StartSecure(t, ca)
	CreateOn(t, n, catalog.StreamSpec{Name: "a", KeepLatest: 1})
	AddRules(t, n, Allow("shop", auth.RightPublish, "a.allowed"))
	c, err := client.Connect(t.Context(), n.Addr().String(), client.WithCertificates(ca.Client("shop")), client.WithMaxBatchRecords(23))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	messages := []client.Message{{Subject: "a.allowed"}, {Subject: "a.other"}, {Subject: "a.allowed", Key: []byte("of the bucket")},
		{Subject: "a.allowed", Headers: []client.Header{{Name: "Nats-Rollup", Value: []byte("all")}}}, {Subject: "a.third"}}
	answered := 0
	for i := range 1000 {
		m := messages[i%len(messages)]
		m.ID = strconv.Itoa(i)
		if err := c.PublishAsync(t.Context(), m, func(ack client.Ack, err error) {
			right := errors.Is(err, client.ErrDenied)
			if i%len(messages) == 0 {
				right = err == nil && ack.Offset == uint64(i/len(messages)) && !ack.Duplicate
			}
			if answered++; !right || answered != i+1 {
				t.Errorf("callback %d is for record %d: %+v, %v", answered-1, i, ack, err)
			}
		}); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.Flush(Short(t)); !errors.Is(err, client.ErrDenied) || answered != 1000 {
		t.Errorf("%d records have their answer: %v", answered, err)
	}
}
