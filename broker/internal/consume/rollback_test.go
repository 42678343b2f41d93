//go:build sim

package consume_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/consume/kafkaoffsets"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// A request that stores nothing begins no data format.
func TestRefusalKeepsTheRollback(t *testing.T) {
	ctx := t.Context()
	for name, request := range map[string]func(*testing.T, *node.Node, *catalog.Stream) (asExpected bool){
		"records for a stream that is not being restored": func(_ *testing.T, n *node.Node, st *catalog.Stream) bool {
			_, err := Operator(n).Restore(ctx, api.Restore{Stream: st.ID, LostEnd: 1})
			return err != nil
		},
		"a corrupt consumer from a backup": func(_ *testing.T, n *node.Node, st *catalog.Stream) bool {
			_, err := Operator(n).RestoreConsumer(ctx, st.ID, 0, []byte("corrupt"))
			return err != nil
		},
		"a commit that is too large": func(_ *testing.T, n *node.Node, st *catalog.Stream) bool {
			o := &kafkaoffsets.Offset{Stream: st, Metadata: strings.Repeat("x", consume.MaxMetadataBytes+1)}
			n.Engine.Offsets.Commit(ctx, "c", kafkaoffsets.Generation{}, []*kafkaoffsets.Offset{o}, Operator(n).Applicant(), func(context.Context) error { return nil })
			return o.Err != nil
		},
		"a consumer of an unknown stream": func(t *testing.T, n *node.Node, st *catalog.Stream) bool {
			q := &wire.Consume{Stream: st.ID + 1, Consumer: "c", Member: "m", Config: Positions("a"), Credit: 1 << 20}
			return ConnectConsumer(t, n).Ask(q) == wire.CodeUnknownStream
		},
		"a batch whose second delay is too long": func(t *testing.T, n *node.Node, _ *catalog.Stream) bool {
			var b wire.Builder
			b.Reset(nil, wire.MaxBatch)
			for _, delay := range []string{"1000", "7200000"} {
				if err := b.Append("a", nil, nil, []wire.Header{{Name: []byte(wire.DelayHeader), Value: []byte(delay)}}, 1); err != nil {
					t.Fatal(err)
				}
			}
			return n.Engine.Forward(ctx, "a", nil, b.Finish(0, false), nil) != nil
		},
		"the question whether notes can be stored": func(t *testing.T, n *node.Node, st *catalog.Stream) bool {
			return consume.Of(ReplicaOn(t, n, st)).TakesNotes() == nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := StartNode(t, OldDir(t))
			st := CreateOn(t, n, catalog.StreamSpec{Name: "a", Retention: wire.Retention{MaxAge: time.Hour}})
			before := n.Catalog.State().Format
			if !request(t, n, st) {
				t.Fatal("the request has another result")
			}
			time.Sleep(time.Second) // the catalog learns of a format in the background
			if now := n.Catalog.State().Format; now != before {
				t.Errorf("the format has risen from %d to %d", before, now)
			}
		})
	}
}
