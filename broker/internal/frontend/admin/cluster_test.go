package admin

import (
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/catalog"
)

func TestMovable(t *testing.T) {
	orders := &catalog.Stream{Name: "orders", Partitions: []catalog.Partition{{Nodes: []uint64{1, 2}}, {Nodes: []uint64{2, 3}}}}
	for _, tc := range []struct {
		partitions []uint32
		to         uint64
		ok         bool
	}{{nil, 0, true}, {nil, 2, true}, {nil, 3, false}, {[]uint32{1}, 3, true}, {[]uint32{2}, 0, false}} {
		if err := checkTransfer(&api.TransferRequest{Stream: orders, Partitions: tc.partitions, To: tc.to}); (err == nil) != tc.ok {
			t.Errorf("%+v: %v", tc, err)
		}
	}
}
