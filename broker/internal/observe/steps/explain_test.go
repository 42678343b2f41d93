package steps

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/timeline"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func second(n int) time.Time { return noon.Add(time.Duration(n) * time.Second) }

// snapshot has the stream orders, which billing reads, and the stream logs, all on node 1.
func snapshot(now time.Time, orders, logs float64) *diagnose.Snapshot {
	state := &adminv1.ClusterState{Nodes: []*adminv1.Member{{Id: 1}, {Id: 2}}, Activity: &adminv1.GetActivityResponse{Time: timestamppb.New(now)},
		Consumers: []*adminv1.Consumer{{Name: "billing", Streams: []string{"orders"}, Speed: orders}}}
	for i, name := range []string{"orders", "logs"} {
		state.Streams = append(state.Streams, &adminv1.Stream{Id: uint64(i + 1), Name: name, Subjects: []string{name + ".>"}})
		rate := []float64{orders, logs}[i]
		state.Activity.Streams = append(state.Activity.Streams,
			&adminv1.StreamActivity{Name: name, PublishedRecords: rate, PublishedBytes: 100 * rate, Nodes: []uint64{1}})
	}
	return diagnose.NewSnapshot(state)
}

func TestExplain(t *testing.T) {
	var h History
	var now *diagnose.Snapshot
	for _, p := range sampled(5, levels(100, 204, 10)) {
		now = snapshot(p.at, p.value, 50)
		h.Add(now)
	}
	orders, logs := []timeline.Stream{{ID: 1, Name: "orders"}}, []timeline.Stream{{ID: 2, Name: "logs"}}
	quota := func(at int, who string) timeline.Event {
		return timeline.Event{Time: second(at), Kind: timeline.QuotaChanged, User: "admin", Name: who, Holder: who,
			Changes: []timeline.Change{{Field: "publish_bytes", Before: "10MiB", After: "1KiB"}}, Undo: []string{"quota", "set", who, "--publish-bytes", "10MiB"}}
	}
	left := func(at int, streams []timeline.Stream, publishes bool) timeline.Event {
		return timeline.Event{Time: second(at), Kind: timeline.ClientLeft, SeenBy: []uint64{1}, Streams: streams, Publishes: publishes, Reads: !publishes,
			Client: timeline.Client{Door: "nats", Name: "app", Host: "127.0.0.1"}}
	}
	repair := quota(110, "bank")
	repair.Changes[0].Before, repair.Changes[0].After, repair.Undo[4] = "1KiB", "10MiB", "1KiB"
	const fell = "sudden-change: Publishes to stream orders fell from 100/s to 10.0/s at 12:03:24 UTC"
	for name, c := range map[string]struct {
		target diagnose.Target
		events []timeline.Event
		want   []string // the beginning of each finding
		lacks  string
	}{
		"a change": {events: []timeline.Event{quota(200, "shop")}, want: []string{fell +
			", 4s after admin changed the quota of shop: publish_bytes from 10MiB to 1KiB. The processing rate of consumer billing fell from 100/s to 10.0/s. " +
			"If the change to the quota of shop is not intended, undo it: `tidewire quota set shop --publish-bytes 10MiB`."}, lacks: "because"},
		"no event":                {want: []string{fell + ". The timeline has no event"}},
		"a change after the step": {events: []timeline.Event{quota(230, "shop")}, want: []string{fell + ". ", "recent-change: At 12:03:50 UTC, admin"}},
		"a change long before":    {events: []timeline.Event{quota(100, "shop")}, want: []string{fell + ". ", "recent-change"}},
		"a change of long ago":    {events: []timeline.Event{quota(-2000, "shop")}, want: []string{fell + ". "}},
		"another team":            {events: []timeline.Event{quota(200, "bank"), left(202, logs, true)}, want: []string{fell + ". ", "recent-change"}, lacks: "left"},
		"a namesake": {events: []timeline.Event{{Time: second(200), Kind: timeline.ConsumerPaused, Name: "billing", Filters: []string{"logs.>"}}},
			want: []string{fell + ". ", "recent-change"}},
		"another node":    {events: []timeline.Event{{Time: second(200), Kind: timeline.NodeStarted, Node: 2}}, want: []string{fell + ". "}},
		"a reader leaves": {events: []timeline.Event{left(200, orders, false)}, want: []string{fell + ". "}, lacks: "left"},
		"a change before a departure": {events: []timeline.Event{quota(195, "shop"), left(203, orders, true)},
			want: []string{fell + ", 9s after admin"}},
		"a change of the user before one of a node": {events: []timeline.Event{quota(198, "shop"), {Time: second(203), Kind: timeline.SettingsChanged, Node: 1}},
			want: []string{fell + ", 6s after admin changed the quota"}},
		"a new permission": {events: []timeline.Event{{Time: second(100), Kind: timeline.ACLAdded, Grants: true, Undo: []string{"acl", "rm", "2"}},
			{Time: second(200), Kind: timeline.ACLAdded, Grants: true, Holder: "shop", Undo: []string{"acl", "rm", "3"}}},
			want: []string{fell + ", 4s after ACL"}, lacks: "acl rm"},
		"a repair": {events: []timeline.Event{quota(100, "bank"), repair}, want: []string{fell + ". ", "recent-change"}, lacks: "--publish-bytes 1KiB"},
		"the same mistake again": {events: []timeline.Event{quota(100, "bank"), repair, quota(120, "bank")}, want: []string{fell + ". ",
			"recent-change: At 12:02:00 UTC, admin changed the quota of bank: publish_bytes from 10MiB to 1KiB. " +
				"At 12:01:50 UTC, admin changed the quota of bank: publish_bytes from 1KiB to 10MiB. " +
				"At 12:01:40 UTC, admin changed the quota of bank: publish_bytes from 10MiB to 1KiB. " +
				strings.Repeat("If the change to the quota of bank is not intended, undo it: `tidewire quota set bank --publish-bytes 10MiB`. ", 2)}},
		"a near event before a far one": {events: []timeline.Event{quota(150, "shop"), left(200, orders, true)},
			want: []string{fell + ", 4s after the nats client", "recent-change"}},
		"about another stream": {target: diagnose.Target{Kind: "stream", Name: "logs"}, events: []timeline.Event{quota(200, "shop")}},
		"about a node":         {target: diagnose.Target{Kind: "node", Name: "1"}, events: []timeline.Event{quota(200, "shop")}},
		"about the consumer":   {target: diagnose.Target{Kind: "consumer", Name: "billing"}, want: []string{fell}},
		"about a subject":      {target: diagnose.Target{Kind: "subject", Name: "orders.new"}, want: []string{fell}},
	} {
		ev := Evidence{Snapshot: now, Steps: h.Steps().Steps, Events: c.events,
			Uses: func(holder string, stream uint64) bool { return holder == "shop" && stream == 1 }}
		var r diagnose.Report
		ev.Explain(&r, c.target)
		var got []string
		for _, f := range r.Findings {
			got = append(got, f.Kind+": "+f.Text())
		}
		if !slices.EqualFunc(got, c.want, strings.HasPrefix) || c.lacks != "" && strings.Contains(fmt.Sprint(got), c.lacks) || len(r.Findings.Serious()) > 0 {
			t.Errorf("%s:\n%s", name, strings.Join(got, "\n"))
		}
	}

	// A change that reverts another one gets an undo only if the step after it is for the worse.
	for _, step := range []Step{{From: 10, To: 100}, {From: 100, To: 10}} {
		step.Object, step.Metric, step.At, step.Latest = streamObject(now.Streams[0]), publishRate, second(115), second(120)
		var r diagnose.Report
		(&Evidence{Snapshot: now, Steps: []Step{step}, Events: []timeline.Event{quota(0, "bank"), repair},
			Uses: func(string, uint64) bool { return true }}).Explain(&r, diagnose.Target{})
		if got := r.Findings[0].Text(); strings.Contains(got, "--publish-bytes 1KiB") != (step.To < step.From) {
			t.Error(got)
		}
	}

	now.Hide(func(name string) bool { return name == "orders" })
	var r diagnose.Report
	(&Evidence{Snapshot: now, Steps: h.Steps().Steps}).Explain(&r, diagnose.Target{})
	if len(r.Findings) > 0 {
		t.Errorf("a user who may not see the stream gets %v", r.Findings)
	}
}

func TestClientsOfAStep(t *testing.T) {
	now := snapshot(second(300), 100, 50)
	orders, billing, node := streamObject(now.Streams[0]), consumerObject(now.Consumers[0]), nodeObject(now.Nodes[0])
	step := func(o Object, m Metric, from, to float64) Step {
		return Step{Object: o, Metric: m, From: from, To: to, At: second(205), Latest: second(210)}
	}
	client := func(kind timeline.Kind, publishes, reads bool, more ...timeline.Stream) timeline.Event {
		return timeline.Event{Time: second(200), Kind: kind, SeenBy: []uint64{1}, Publishes: publishes, Reads: reads,
			Streams: append(more, timeline.Stream{ID: 1, Name: "orders"}), Client: timeline.Client{Name: "app"}}
	}
	publisherCame, publisherLeft := client(timeline.ClientCame, true, false), client(timeline.ClientLeft, true, false)
	readerCame, readerLeft := client(timeline.ClientCame, false, true), client(timeline.ClientLeft, false, true)
	copierLeft := client(timeline.ClientLeft, true, true, timeline.Stream{ID: 2, Name: "logs"})
	fewer, slower, moreReaders := step(orders, publishRate, 100, 10), step(billing, speed, 100, 10), step(orders, subscriptions, 1, 2)
	for name, c := range map[string]struct {
		steps  []Step
		event  timeline.Event
		target diagnose.Target
		notes  int
		named  bool
	}{
		"fewer publishes after a publisher left": {steps: []Step{fewer}, event: publisherLeft, notes: 1, named: true},
		"fewer publishes after a publisher came": {steps: []Step{fewer}, event: publisherCame, notes: 1},
		"it publishes to another stream":         {steps: []Step{fewer}, event: copierLeft, notes: 1},
		"slow acks after a publisher came":       {steps: []Step{step(orders, ackLatency, .01, 1)}, event: publisherCame, notes: 1, named: true},
		"slow acks after a reader came":          {steps: []Step{step(orders, ackLatency, .01, 1)}, event: readerCame, notes: 1},
		"a slow disk":                            {steps: []Step{step(node, fsyncTime, .01, 1)}, event: publisherCame, notes: 1},
		"another reader left":                    {steps: []Step{slower}, event: readerLeft, notes: 1},
		"a member left":                          {steps: []Step{slower, step(billing, members, 2, 1)}, event: readerLeft, notes: 1, named: true},
		"a reader came, in the cluster":          {steps: []Step{moreReaders}, event: readerCame},
		"a reader came, beside a consumer":       {steps: []Step{moreReaders}, event: readerCame, target: diagnose.Target{Kind: "consumer", Name: "billing"}},
		"a reader came, in its stream": {steps: []Step{moreReaders}, event: readerCame, target: diagnose.Target{Kind: "stream", Name: "orders"},
			notes: 1, named: true},
	} {
		var r diagnose.Report
		(&Evidence{Snapshot: now, Steps: c.steps, Events: []timeline.Event{c.event}}).Explain(&r, c.target)
		if len(r.Findings) != c.notes || strings.Contains(fmt.Sprint(r.Findings), `"app"`) != c.named {
			t.Errorf("%s: %v", name, r.Findings)
		}
	}
}

// TestAdviceRuns in cmd/tidewire runs the commands of this script.
func TestAdvice(t *testing.T) {
	now := snapshot(second(300), 100, 50)
	ev := Evidence{Snapshot: now, Events: []timeline.Event{{Time: second(0), Kind: timeline.ClusterChanged}}}
	for i, s := range []Step{{Object: streamObject(now.Streams[0]), Metric: publishRate}, {Object: consumerObject(now.Consumers[0]), Metric: speed},
		{Object: nodeObject(now.Nodes[0]), Metric: connections}} {
		s.From, s.To, s.At = 100, 10, second(100+50*i)
		ev.Steps = append(ev.Steps, s)
	}
	var r diagnose.Report
	ev.Explain(&r, diagnose.Target{})
	got := ""
	for _, f := range r.Findings {
		got += fmt.Sprintf("%s\n  do:  %s\n       $ %s\n", f.What, f.Do[0].Text, f.Do[0].Command)
	}
	if want, err := os.ReadFile("testdata/advice.txt"); got != string(want) {
		t.Errorf("testdata/advice.txt differs (%v) from:\n%s", err, got)
	}
}

func TestHistoryIsBounded(t *testing.T) {
	var h History
	for i := range 2 * maxPoints {
		s := snapshot(second(10*i), 100, 0)
		for j := range 20 { // these come and go
			s.Consumers = append(s.Consumers, &adminv1.Consumer{Name: fmt.Sprint(i, "-", j), Speed: 1})
		}
		h.Add(s)
	}
	if found := h.Steps(); len(h.objects) > maxObjects || !found.Complete() || len(h.objects[Object{"stream", "orders", "1"}].points) != maxPoints {
		t.Errorf("the history has %d objects and %d points", len(h.objects), found.Points)
	}
	if h.Add(snapshot(noon, 1, 0)); h.Steps().Points != 1 {
		t.Error("the history continues after the clock was set back")
	}
}
