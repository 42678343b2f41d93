package access_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/sources"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestSourcesOfForeignConsumers(t *testing.T) {
	t.Parallel()
	m, ctx := NewMatrix(t), t.Context()
	const owner = Reader // it may read orders.> and made.>, and restore the latter
	AddRules(t, m.Node, Allow(owner, auth.RightCreate, "made.>"))
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	st, err := Operator(m.Node).CreateStream(ctx, catalog.StreamSpec{Name: "out", Subjects: []string{"made.out"}, Restoring: true}, false)
	check(err)
	_, err = adminv1.NewStreamServiceClient(m.Grpc(owner)).RestoreRecords(ctx, &adminv1.RestoreRecordsRequest{Id: st.ID, EndOffset: 10})
	check(err)
	own, foreign := m.Consumer("orders"), m.Consumer("secret")
	PutConsumer(t, m.Node, m.Node.Catalog.State().Stream("orders").ID, "wide", Positions("orders.>", "secret.>"))

	source := func(consumer, stream string, pins int) (items sources.Page) {
		for i := range pins {
			if i%sources.MaxSavedPins == 0 {
				items = append(items, sources.Saved{Consumer: consumer, Stream: stream, End: 10})
			}
			last := &items[len(items)-1]
			last.Pins = append(last.Pins, sources.Pin{Sequence: uint64(i)})
		}
		return items
	}
	restore := func(r Role, page sources.Page) (leftOut string, err error) {
		got, err := adminv1.NewSourceServiceClient(m.Grpc(r)).RestoreSources(ctx,
			&adminv1.RestoreSourcesRequest{Id: st.ID, Sources: page.Encode()})
		return got.GetLeftOut(), err
	}
	save := func(r Role) (names []string, withheld bool) {
		for request := (&adminv1.SaveSourcesRequest{Id: st.ID}); ; {
			got, err := adminv1.NewSourceServiceClient(m.Grpc(r)).SaveSources(ctx, request)
			check(err)
			page, err := sources.DecodePage(got.Sources)
			check(err)
			for _, s := range page {
				names = append(names, s.Consumer)
			}
			withheld = withheld || got.Withheld
			request.PageToken = got.NextPageToken
			if request.PageToken == "" {
				return slices.Compact(names), withheld
			}
		}
	}

	all := slices.Concat(source(own, "orders", 1), source(foreign, "secret", 1), source("wide", "orders", 1),
		source("future", "secret", 1), source("unknown", "nowhere", 1))
	if leftOut, err := restore(owner, all); err != nil || !strings.Contains(leftOut, "may not use") {
		t.Errorf("left out: %q, %v", leftOut, err)
	}
	if names, _ := save(Administrator); !slices.Equal(names, []string{own}) {
		t.Errorf("the owner of the stream has restored %v", names)
	}

	// The pins of the foreign consumers fill more than a page, before the last source that the owner may see.
	for _, page := range []sources.Page{all, source(foreign, "secret", 60_000), source("future", "secret", 60_000), source("zeal", "orders", 1)} {
		if leftOut, err := restore(Administrator, page); leftOut != "" || err != nil {
			t.Fatalf("left out: %q, %v", leftOut, err)
		}
	}
	PutConsumer(t, m.Node, m.Node.Catalog.State().Stream("orders").ID, "zeal", Positions("orders.>"))
	if names, withheld := save(owner); !slices.Equal(names, []string{own, "zeal"}) || !withheld {
		t.Errorf("the owner saves %v, withheld: %t", names, withheld)
	}
	if names, withheld := save(Administrator); len(names) != 6 || withheld {
		t.Errorf("an administrator saves %v, withheld: %t", names, withheld)
	}

	for name, call := range map[string]func() error{
		"a bad name": func() error { _, err := restore(owner, source("a b", "orders", 1)); return err },
		"a bad token": func() error {
			_, err := adminv1.NewSourceServiceClient(m.Grpc(owner)).SaveSources(ctx, &adminv1.SaveSourcesRequest{Id: st.ID, PageToken: "AAAA"})
			return err
		},
	} {
		if err := call(); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%s: %v", name, err)
		}
	}

	lines := sources.Page{{Import: wire.IDOf("lines"), End: 10, Pins: []sources.Pin{{}}}}
	_, err = restore(owner, lines)
	check(err)
	_, err = Operator(m.Node).UpdateStream(ctx, "out", catalog.StreamUpdate{Restored: true}, false)
	check(err)
	if _, err := restore(Administrator, lines); status.Code(err) != codes.FailedPrecondition {
		t.Errorf("a stream that is complete takes sources: %v", err)
	}
	preview, err := adminv1.NewStreamServiceClient(m.Grpc(owner)).UpdateStream(ctx,
		&adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: "out", Partitions: 2}, ValidateOnly: true})
	check(err)
	work := preview.UnfinishedWork
	if got, want := fmt.Sprint(work.Consumers, work.HiddenConsumers, work.Imports), fmt.Sprintf("[%s zeal] 4 1", own); got != want {
		t.Errorf("the preview has %s, want %s", got, want)
	}
}
