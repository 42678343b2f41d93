package grpcbalance

import (
	"context"
	"maps"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/base"
	"google.golang.org/grpc/resolver"

	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// fakeConn stands for a connection to a node.
type fakeConn struct {
	balancer.SubConn
	address string
}

// said is what a node says about the stream orders, with two partitions: the epochs in which it leads them, or 0.
func said(draining bool, epochs ...uint64) *logv1.WatchNodeResponse {
	place := &logv1.StreamPlace{Id: 7, Name: "orders", Subjects: []string{"orders.>"}, Partitions: 2}
	for i, epoch := range epochs {
		place.Replicas = append(place.Replicas, &logv1.Replica{Partition: uint32(i), Epoch: epoch})
	}
	return &logv1.WatchNodeResponse{Draining: draining, Streams: []*logv1.StreamPlace{place}}
}

func TestPicker(t *testing.T) {
	const produce, consume = logv1.LogService_Produce_FullMethodName, logv1.LogService_Consume_FullMethodName
	keyOf := func(partition uint32) []byte {
		for key := []byte{'a'}; ; key[0]++ {
			if wire.PartitionOf("orders.new", key, 2) == partition {
				return key
			}
		}
	}
	write := func(partition uint32) context.Context { return For(t.Context(), "orders.new", keyOf(partition)) }
	read := func(partition uint32) context.Context {
		return context.WithValue(t.Context(), callTargetKey{}, callTarget{stream: "orders", partition: partition})
	}
	for _, test := range []struct {
		what  string
		nodes map[string]*logv1.WatchNodeResponse
		down  string // a node without a connection
		ctx   context.Context
		call  string
		want  string // the nodes that get calls
	}{
		{"publish to the leader", map[string]*logv1.WatchNodeResponse{"a": said(false, 1, 0), "b": said(false, 0, 3), "c": said(false, 0, 0)}, "", write(1), produce, "b"},
		{"publish to the newer leader", map[string]*logv1.WatchNodeResponse{"a": said(false, 1, 0), "b": said(false, 2, 0)}, "", write(0), produce, "b"},
		{"publish while there is no leader", map[string]*logv1.WatchNodeResponse{"a": said(false, 0, 0), "b": said(false, 0, 0)}, "", write(0), produce, "a b"},
		{"publish without a connection to the leader", map[string]*logv1.WatchNodeResponse{"a": said(false, 1, 0), "b": said(false, 0, 0)}, "a", write(0), produce, "b"},
		{"publish while the leader stops", map[string]*logv1.WatchNodeResponse{"a": said(true, 1, 0), "b": said(false, 0, 0)}, "", write(0), produce, "b"},
		{"publish elsewhere", map[string]*logv1.WatchNodeResponse{"a": said(false, 1, 1), "b": said(false, 0, 0)}, "", For(t.Context(), "other", nil), produce, "a b"},
		{"read from followers", map[string]*logv1.WatchNodeResponse{"a": said(false, 1, 0), "b": said(false, 0, 1), "c": said(false, 0, 0)}, "", read(0), consume, "b c"},
		{"read not where there is no replica", map[string]*logv1.WatchNodeResponse{"a": said(false, 1, 0), "b": said(false, 0), "c": said(false)}, "", read(0), consume, "b"},
		{"read from a lone leader", map[string]*logv1.WatchNodeResponse{"a": said(false, 1, 1)}, "", read(0), consume, "a"},
		{"read while a follower stops", map[string]*logv1.WatchNodeResponse{"a": said(false, 1, 1), "b": said(true, 0, 0), "c": said(false, 0, 0)}, "", read(0), consume, "c"},
		{"read a filter", map[string]*logv1.WatchNodeResponse{"a": said(false, 1, 1), "b": said(false, 0, 0)}, "", For(t.Context(), "orders.*", nil), consume, "b"},
	} {
		b := &balancing{topology: &topology{nodes: make(map[string]bool), streams: make(map[uint64]*stream)}}
		info := base.PickerBuildInfo{ReadySCs: make(map[balancer.SubConn]base.SubConnInfo)}
		for address, said := range test.nodes {
			b.topology.add(address, said)
			if address != test.down {
				info.ReadySCs[&fakeConn{address: address}] = base.SubConnInfo{Address: resolver.Address{Addr: address}}
			}
		}
		picker, got := b.Build(info), make(map[string]bool)
		for range 10 {
			r, err := picker.Pick(balancer.PickInfo{Ctx: test.ctx, FullMethodName: test.call})
			if err != nil {
				t.Fatal(test.what, err)
			}
			got[r.SubConn.(*fakeConn).address] = true
		}
		if got := strings.Join(slices.Sorted(maps.Keys(got)), " "); got != test.want {
			t.Errorf("%s: %s, want %s", test.what, got, test.want)
		}
	}
}
