package access_test

import (
	"fmt"
	"strings"
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/backup/saved"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestMirrorCallsCheckEachStream(t *testing.T) {
	t.Parallel()
	m, ctx := NewMatrix(t), t.Context()
	const mirrorer = Publisher // it may mirror made.>, but not read all of it
	AddRules(t, m.Node, Allow(mirrorer, auth.RightCreate, "made.>"), Allow(mirrorer, auth.RightRead, "made.a.open"))
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	standby := func(name, subject string) uint64 {
		st, err := Operator(m.Node).CreateStream(ctx, catalog.StreamSpec{Name: name, Subjects: []string{subject}, Restoring: true,
			Mirror: &catalog.Mirror{Source: "elsewhere", Standby: true}}, false)
		check(err)
		return st.ID
	}
	own, hidden := standby("own", "made.a.>"), standby("hidden", "hidden.>")
	queue := func(name, filter string, deliveries uint32) []byte {
		return (&saved.Consumer{Name: name, Config: wire.ConsumerConfig{Kind: wire.KindQueue, Filters: []string{filter}, MaxDeliveries: deliveries}}).Encode()
	}
	mirror := func(r Role, parts ...*adminv1.MirroredConsumers) []*adminv1.MirroredResult {
		got, err := adminv1.NewMirrorServiceClient(m.Grpc(r)).MirrorConsumers(ctx, &adminv1.MirrorConsumersRequest{Partitions: parts})
		check(err)
		return got.Partitions
	}
	save := func(r Role) []*adminv1.SavedConsumers {
		got, err := adminv1.NewMirrorServiceClient(m.Grpc(r)).SaveConsumers(ctx,
			&adminv1.SaveConsumersRequest{Partitions: []*adminv1.SavePartitionRequest{{Id: own}, {Id: hidden}}})
		check(err)
		return got.Partitions
	}
	mirror(Administrator, &adminv1.MirroredConsumers{Id: own, Consumers: [][]byte{queue("private", "made.a.closed", 0), queue("spare", "made.a.closed", 0)}},
		&adminv1.MirroredConsumers{Id: hidden, Consumers: [][]byte{queue("private", "hidden.>", 0)}})
	before := fmt.Sprint(save(Administrator))

	for _, r := range []Role{NobodyKnown, mirrorer} {
		got := mirror(r,
			&adminv1.MirroredConsumers{Id: hidden, Compare: true, RemoveOthers: true, Etag: "old"},
			&adminv1.MirroredConsumers{Id: own, Compare: true, RemoveOthers: true},
			&adminv1.MirroredConsumers{Id: own, Consumers: [][]byte{queue("wide", "made.a.>", 0)}},
			&adminv1.MirroredConsumers{Id: own, Consumers: [][]byte{queue("private", "made.a.open", 5)}})
		if after := fmt.Sprint(save(Administrator)); after != before || got[0].Problem == "" {
			t.Errorf("%s gets %v, and changes the consumers from %s to %s", r, got, before, after)
		}
		pages := save(r)
		if told := fmt.Sprint(got, pages); strings.Contains(told, "hidden") || strings.Contains(told, "closed") || strings.Contains(told, "spare") {
			t.Errorf("%s learns %s", r, told)
		}
		if pages[1].Page != nil || (r == mirrorer) != pages[0].Page.GetWithheld() {
			t.Errorf("%s saves %v", r, pages)
		}
		_, _ = adminv1.NewMirrorServiceClient(m.Grpc(r)).ReportMirrors(ctx, &adminv1.ReportMirrorsRequest{
			Reports: []*adminv1.MirrorReport{{Name: "hidden", Id: hidden, Problem: "x"}, {Name: "own", Id: own, Problem: "x"}}})
		if reports := m.Node.Catalog.State().Mirrors; reports["hidden"].Problem != "" || (r == mirrorer) != (reports["own"].Problem == "x") {
			t.Errorf("%s leaves the reports %v", r, reports)
		}
	}
	if got := mirror(mirrorer, &adminv1.MirroredConsumers{Id: own, Consumers: [][]byte{queue("mine", "made.a.open", 0)}}); got[0].String() != "" {
		t.Errorf("a consumer within the permissions: %v", got)
	}
	mirror(Administrator, &adminv1.MirroredConsumers{Id: own, Consumers: [][]byte{queue("mine", "made.a.wider", 0)}})
	if got := fmt.Sprint(save(Administrator)); !strings.Contains(got, "wider") {
		t.Errorf("an administrator cannot replace a consumer: %s", got)
	}
}
