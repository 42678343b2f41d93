package grpcbalance

import (
	"slices"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc/balancer"

	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// Calls have their own connections, which may lead elsewhere than those that watch.
func TestEachCallNamesItsCluster(t *testing.T) {
	p := &picker{topology: &topology{cluster: "c0ffee"}, accepting: []string{"a"}, rotation: new(atomic.Uint64)}
	got, err := p.Pick(balancer.PickInfo{Ctx: t.Context()})
	if err != nil || !slices.Equal(got.Metadata.Get(logv1.ClusterHeader), []string{"c0ffee"}) {
		t.Errorf("got %v, %v", got.Metadata, err)
	}
}
