package records_test

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// After the restore of an older backup, new records have offsets that a position has passed.
func TestResumeAfterRestore(t *testing.T) {
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	n, ctx := StartNode(t, t.TempDir()), t.Context()
	c, st := LogClient(t, n), CreateOn(t, n, catalog.StreamSpec{Name: "a"})
	ProduceTo(t, c, "a", "0")
	backup, err := connect(t, n).FetchRuns(ctx, "a", 0, 0)
	check(backup, err)
	ProduceTo(t, c, "a", "lost 1")
	s := ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "a", Start: FromFirst(), PositionsInterval: durationpb.New(time.Second)})
	var at []*logv1.Position
	for len(at) == 0 || at[0].Offset < 2 {
		r, err := s.Recv()
		check(r, err)
		at = r.Positions
	}

	check(n.Catalog.PurgeStream(ctx, st.ID, catalog.WithForce()))
	Eventually(t, "the id is free", func() bool {
		return n.Catalog.State().Purged[st.ID] == nil && time.Now().UnixMilli() > at[0].ValidTime.AsTime().UnixMilli()
	})
	CreateOn(t, n, catalog.StreamSpec{Name: "a", Restoring: true, ID: st.ID})
	check(Operator(n).Restore(ctx, api.Restore{Stream: st.ID, Runs: backup.Runs[0].AppendTo(nil)}))
	check(Operator(n).UpdateStream(ctx, "a", catalog.StreamUpdate{Restored: true}, false))
	ProduceTo(t, c, "a", "1")
	ProduceTo(t, c, "a", "2")

	s = ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "a", Positions: at})
	if r, err := s.Recv(); !strings.Contains(r.GetProblem().GetMessage(), "was restored") {
		t.Fatalf("the first response is %v, %v", r, err)
	}
	if got := Next(t, s, 1)[0]; string(got.Value) != "1" {
		t.Errorf("with valid_time, reading continues with %v", got)
	}
	at[0].ValidTime = nil
	s = ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "a", Positions: at})
	if got := Next(t, s, 1)[0]; string(got.Value) != "2" {
		t.Errorf("without valid_time, reading continues with %v", got)
	}
}

// In a mirror's cluster, the id of the source can be that of a deleted or purged stream.
func TestResumeWithIDOfDeletedStream(t *testing.T) {
	n := StartNode(t, t.TempDir())
	c, other := LogClient(t, n), CreateOn(t, n, catalog.StreamSpec{Name: "other"})
	CreateOn(t, n, catalog.StreamSpec{Name: "a"})
	ProduceTo(t, c, "a", "0")
	r := &logv1.ConsumeStreamRequest{Filter: "a", Start: &logv1.Start{From: &logv1.Start_Next{Next: true}},
		Positions:         []*logv1.Position{{Stream: "a", StreamId: other.ID, ValidTime: timestamppb.Now()}},
		PositionsInterval: durationpb.New(time.Second)}
	if _, err := n.Catalog.DeleteStream(t.Context(), "other"); err != nil {
		t.Fatal(err)
	}
	if got, err := ConsumeStream(t, c, r).Recv(); err != nil || got.Problem != nil {
		t.Errorf("the first response is %v, %v", got, err)
	}
	if _, err := n.Catalog.PurgeStream(t.Context(), other.ID, catalog.WithForce()); err != nil {
		t.Fatal(err)
	}
	r.PositionsInterval = nil
	s := ConsumeStream(t, c, r)
	ProduceTo(t, c, "a", "1")
	if got := Next(t, s, 1)[0]; string(got.Value) != "0" {
		t.Errorf("reading continues with %v", got)
	}
}
