package client

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

func TestConnectNeedsEachFeatureOfTheOldestRelease(t *testing.T) {
	for feature := wire.Features(1); feature != 0; feature <<= 1 {
		n := newNetwork(t, "a:1")
		n.nodes["a:1"].welcome.Features = ^feature
		c, err := Connect(t.Context(), "a:1", WithDialer(n.dial))
		if feature == wire.FeatureBuckets || feature == wire.FeatureRenew { // only a client with a JWT asks for the second
			if err != nil {
				t.Fatalf("without feature %d: %v", feature, err)
			}
			c.Close()
			continue
		}
		const want = "a:1: UNSUPPORTED: node 1 (scripted) is too old for this client: upgrade it to 0.3.0 or later"
		if !errors.Is(err, ErrUnsupported) || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("without feature %d: %v", feature, err)
		}
	}
}

// The client uses the other nodes of the cluster. A record for the old node waits, because the leader may change.
func TestLeaderThatIsTooOldIsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, "a:1", "b:1")
		n.nodes["b:1"].welcome.Features &^= wire.FeatureRejoin
		n.nodes["b:1"].conns = make(chan *peer, 1024) // the client tries again and again
		c := n.connect("b:1,a:1", WithBackoff(100*time.Millisecond, time.Second))
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		r := async(func() (Ack, error) { return c.Publish(ctx, message("0")) })
		n.accept("a:1").answerMetadata(replicas(2, 1, 2))
		err := wait(t, r).err
		if !errors.Is(err, ErrUnreachable) || !strings.Contains(err.Error(), "node 2 (scripted) is too old") {
			t.Error(err)
		}
	})
}
