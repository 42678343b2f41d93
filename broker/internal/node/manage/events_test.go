//go:build sim

package manage_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/timestamppb"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/timeline"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

func check[T any](t *testing.T) func(T, error) T {
	return func(v T, err error) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

func TestEventsShowOnlyWhatOneMaySee(t *testing.T) {
	t.Parallel()
	m := NewMatrix(t)
	admin, ctx := m.Grpc(Administrator), t.Context()
	AddRules(t, m.Node, Allow(NobodyKnown, auth.RightRead, "orders.eu"))
	records := logv1.NewLogServiceClient(admin)
	for name, filter := range map[string]string{"billing": "orders.>", "europe": "orders.eu"} {
		ConsumeStream(t, records, &logv1.ConsumeStreamRequest{Filter: filter, Consumer: name})
	}
	for _, who := range []string{string(Publisher), "bank"} {
		check[*adminv1.SetQuotaResponse](t)(adminv1.NewQuotaServiceClient(admin).SetQuota(ctx,
			&adminv1.SetQuotaRequest{Quota: &adminv1.Quota{Who: who, Limits: &adminv1.QuotaAmounts{Streams: 9}}}))
	}
	check[*logv1.ProduceResponse](t)(records.Produce(ctx, &logv1.ProduceRequest{Message: &logv1.Message{Subject: "orders.alice", Key: []byte("alice")}}))
	for _, r := range []*adminv1.EraseRecordsRequest{{Name: "orders", Key: []byte("alice")}, {Name: "orders", Subject: "orders.alice"}} {
		check[*adminv1.EraseRecordsResponse](t)(adminv1.NewStreamServiceClient(admin).EraseRecords(ctx, r))
	}
	purged := m.Create("gone", "made.gone")
	check[*catalog.Stream](t)(Operator(m.Node).DeleteAndPurge(ctx, purged.Name))
	ProduceTo(t, logv1.NewLogServiceClient(m.Grpc(Publisher)), "orders.eu", "a")
	elapse(20 * time.Second)

	words := []string{"admin", "stream orders", "stream secret", "stream gone", "billing", "europe", "quota of shop", "bank", "ACL", "token",
		"(user shop)", "erased", "node 1 started"}
	for role, want := range map[Role][]string{
		Administrator: words,
		Publisher:     {"stream orders", "quota of shop", "(user shop)", "erased", "node 1 started"},
		NobodyKnown:   {"stream orders", "europe", "erased", "node 1 started"},
	} {
		got := check[*adminv1.ListEventsResponse](t)(adminv1.NewEventServiceClient(m.Grpc(role)).ListEvents(ctx, new(adminv1.ListEventsRequest)))
		why := check[*adminv1.ExamineResponse](t)(adminv1.NewFindingServiceClient(m.Grpc(role)).Examine(ctx, new(adminv1.ExamineRequest)))
		changes := slices.DeleteFunc(why.Report.Findings, func(f *adminv1.Finding) bool { return f.Kind != "recent-change" })
		for _, word := range append(words, "alice", m.Token.Secret) {
			if may := slices.Contains(want, word); strings.Contains(got.String(), word) != may || len(changes) != 1 ||
				strings.Contains(changes[0].String(), word) && !may {
				t.Errorf("%s may see %q: %t; the events are %v, and why says %v", role, word, may, got, changes)
			}
		}
	}
	stored, err := os.ReadFile(filepath.Join(m.Node.Config().DataDir, "timeline"))
	if text := string(stored); !strings.Contains(text, "records-erased") || strings.Contains(text, "alice") || strings.Contains(text, m.Token.Secret) {
		t.Errorf("the file has %s, %v", text, err)
	}
}

func TestEventPagesAndFilters(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	a := Administer(t, n)
	events := adminv1.NewEventServiceClient(a.Conn)
	list := func(r *adminv1.ListEventsRequest) (about []string) {
		t.Helper()
		for r.PageSize = 2; ; {
			page := check[*adminv1.ListEventsResponse](t)(events.ListEvents(a.Ctx, r))
			for _, e := range page.Events {
				about = append(about, strings.TrimPrefix(e.About, "stream "))
			}
			if r.PageToken = page.NextPageToken; r.PageToken == "" {
				return about
			}
		}
	}
	var times []*timestamppb.Timestamp
	for i := range 5 {
		elapse(time.Second)
		times = append(times, timestamppb.New(time.Now().Truncate(time.Millisecond)))
		a.Create(&adminv1.Stream{Name: fmt.Sprint("s", i)})
	}
	a.Delete("s1")
	for want, r := range map[string]*adminv1.ListEventsRequest{
		"s1 s4 s3 s2 s1 s0 node 1": {},
		"s1 s4 s3 s2 s1 s0":        {ChangesOnly: true},
		"s2 s1":                    {Since: times[1], Until: times[3]},
		"s1 s1":                    {Stream: "s1"},
		"s1 node 1":                {Kinds: []string{"node", "stream-deleted"}},
		"node 1":                   {Node: 1},
		"":                         {Consumer: "nobody"},
	} {
		if got := strings.Join(list(r), " "); got != want {
			t.Errorf("%v gives %q, want %q", r, got, want)
		}
	}
	for _, r := range []*adminv1.ListEventsRequest{{Kinds: []string{"str"}}, {Kinds: []string{""}}, {PageToken: "x"}, {Since: times[1], Until: times[0]},
		{Since: &timestamppb.Timestamp{Nanos: -1}}} {
		_, err := events.ListEvents(a.Ctx, r)
		a.Refused(err, codes.InvalidArgument, "BAD_REQUEST")
	}
}

func TestCorruptTimelineStopsNoNode(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for range 2 {
		StopNode(t, StartNode(t, dir))
	}
	file := filepath.Join(dir, "timeline")
	stored := check[[]byte](t)(os.ReadFile(file))
	if err := os.WriteFile(file, []byte(strings.Replace(string(stored), "node-stopped", "node-started", 1)), 0o600); err != nil {
		t.Fatal(err)
	}
	var kinds []string
	for _, e := range StartNode(t, dir).Timeline.Read() {
		kinds = append(kinds, strings.TrimPrefix(string(e.Kind), "node-"))
	}
	if slices.Sort(kinds); strings.Join(kinds, " ") != "started started started stopped" {
		t.Errorf("the events are %v", kinds)
	}
}

func TestStartTellsOfACrash(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	StopNode(t, StartNode(t, dir))
	elapse(time.Second)
	StartNode(t, dir).Abort()
	elapse(time.Second)
	var crashed []bool
	for _, e := range StartNode(t, dir).Timeline.Read() {
		if e.Kind == timeline.NodeStarted {
			crashed = append(crashed, strings.HasSuffix(e.Text(), "after a crash, kill or power cut"))
		}
	}
	if !slices.Equal(crashed, []bool{false, false, true}) {
		t.Errorf("the starts follow crashes: %v", crashed)
	}
}
