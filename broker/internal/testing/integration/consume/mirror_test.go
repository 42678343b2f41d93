package consume_test

import (
	"fmt"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/consume"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/backup/saved"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// A redrive in a mirror stays in effect, unless the mirror is a standby.
func TestMirrorOfReopenedJob(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	job := []consumers.Range{{Start: 2, End: 3}}
	for name, c := range map[string]struct {
		standby bool
		failed  []consumers.Range // at the source, in the end
		want    string            // the floor, what is done above it, and the failed jobs
	}{
		"used":    {failed: job, want: "2 [{3 7}] []"},
		"standby": {standby: true, want: "7 [] []"},
	} {
		mirror := &catalog.Mirror{Source: "127.0.0.1:7420", Standby: c.standby}
		st := CreateOn(t, n, catalog.StreamSpec{Name: name, Mirror: mirror})
		must(Operator(n).Restore(t.Context(), api.Restore{Stream: st.ID, End: 9}))
		p := consume.Of(ReplicaOn(t, n, st))
		stored := func() *consumers.Consumer {
			var state consumers.State
			must(nil, state.Restore(p.Snapshot()))
			return state.Consumer(name)
		}
		copyAt := func(floor uint64, failed []consumers.Range) string {
			config := wire.ConsumerConfig{Kind: wire.KindQueue, Filters: []string{name}}
			source := saved.Consumer{Name: name, Config: config, Floor: floor, Failed: failed}
			must(n.Consumers.Mirror(t.Context(), st, &consume.MirrorRequest{Stream: st.ID, Consumers: [][]byte{source.Encode()}}))
			got := saved.Of(stored())
			return fmt.Sprint(got.Floor, got.Done, got.Failed)
		}
		if got := copyAt(5, job); got != "5 [] [{2 3}]" {
			t.Fatalf("%s: the first copy is %s", name, got)
		}
		id := stored().ID
		must(nil, p.Command(func(out *consumers.Commands) { out.Redrive(id, job) }))
		if got := copyAt(7, c.failed); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
