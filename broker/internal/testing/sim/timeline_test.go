//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/tidewire/tidewire/broker/internal/observe/steps"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/timeline"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// timelinesComplete returns an error unless each node knows of the creation of each stream, exactly once.
func (w *world) timelinesComplete() error {
	for _, m := range w.machines {
		if m.node() == nil {
			continue
		}
		created := slices.DeleteFunc(m.node().Timeline.Read(), func(e timeline.Event) bool { return e.Kind != timeline.StreamCreated })
		for _, st := range m.node().Catalog.State().Living() {
			of := slices.DeleteFunc(slices.Clone(created), func(e timeline.Event) bool { return !e.HasStream(st.ID) })
			if len(of) != 1 && len(created) < timeline.MostOfKind {
				return fmt.Errorf("node %d has these events of the creation of stream %s: %v", m.id, st.Name, of)
			}
		}
	}
	return nil
}

// events returns the timeline as a node shows it, a line for each event, the oldest first.
func (m *machine) events() (text string) {
	m.w.ok(m.w.admin(m, func(ctx context.Context, c *grpc.ClientConn) error {
		got, err := adminv1.NewEventServiceClient(c).ListEvents(ctx, &adminv1.ListEventsRequest{PageSize: 1000})
		for _, e := range slices.Backward(got.GetEvents()) {
			text += e.Text + "\n"
		}
		return err
	}), "list events")
	return text
}

// wantEvents checks that a node's timeline has lines that match the patterns, in their order.
func (m *machine) wantEvents(patterns ...string) {
	m.w.t.Helper()
	if text := m.events(); !regexp.MustCompile(strings.Join(patterns, `(?s:.*)`)).MatchString(text) {
		m.w.t.Errorf("node %d lacks %q:\n%s", m.id, patterns, text)
	}
}

// publishSteadily publishes ten records a second until hang or stop is called. stop also disconnects.
func (w *world) publishSteadily(name, subject string) (hang, stop func()) {
	c, done := w.connect(client.WithName(name)), make(chan struct{})
	ctx, cancel := context.WithCancel(w.ctx)
	go func() {
		defer close(done)
		for tick := time.Tick(time.Second); ctx.Err() == nil; <-tick {
			_, _ = c.PublishAll(ctx, slices.Repeat([]client.Message{{Subject: subject, Value: []byte("x")}}, 10)...)
		}
	}()
	return cancel, func() { cancel(); <-done; _ = c.Close() }
}

func TestTimelineOutlastsNodes(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a", Partitions: 3})
	w.change(&adminv1.Stream{Name: "a", Retention: &adminv1.Retention{MaxRecords: 1000}}, "retention.max_records")
	lost := w.machines[0]
	_, stop := w.publishSteadily("shop", "a")
	time.Sleep(20 * time.Second)
	w.ok(w.admin(lost, func(ctx context.Context, c *grpc.ClientConn) error {
		_, err := adminv1.NewStreamServiceClient(c).EraseRecords(ctx, &adminv1.EraseRecordsRequest{Name: "a", Subject: "a"})
		return err
	}), "erase")
	time.Sleep(2 * time.Second)
	stop()

	lost.loseDisk() // only this node has seen the erasure
	time.Sleep(10 * time.Second)
	lost.start()
	w.await("replacement", time.Minute, w.complete)
	time.Sleep(30 * time.Second)
	w.cutAllPower()
	w.heal()
	w.await("restart", time.Minute, w.complete)
	for _, m := range w.machines {
		m.wantEvents(`anonymous@\S+ created stream a: partitions 3, replicas 3`, `anonymous@\S+ changed stream a: max_records from none to 1000`,
			`client "shop.*" at \S+ connected to node.* \(it publishes to a\)`, `anonymous@\S+ started an erasure in stream a`,
			`nodes 2 and 3 lost contact with node 1`, `node [23] became the leader of 1 partition \(a\)`, `node 1 joined the cluster with a new data`,
			`node 2 started`)
	}
	w.ok(w.timelinesComplete(), "the timelines")
}

func TestTimelineNeedsNoMajority(t *testing.T) {
	w := newCluster(t, 3)
	time.Sleep(2 * time.Second)
	alone := w.machines[0]
	w.machines[1].stop()
	time.Sleep(time.Second)
	w.machines[2].kill()
	time.Sleep(10 * time.Second)
	alone.wantEvents(`node 2 began to shut down`, `node 1 lost contact with node 2`, `node 1 lost contact with node 3`)
	w.heal()
	w.await("restart", time.Minute, w.complete)
	time.Sleep(2 * time.Second)
	w.machines[2].wantEvents(`node 1 lost contact with node 3`, `node 3 started`, `node 1 reached node 3 again`)
}

func TestStormOfClientsLeavesTheCatalogAlone(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	m := w.leader("a")
	before := m.node().Catalog.State().Index
	for wave := range 5 {
		var all []*client.Client
		for i := range 50 {
			all = append(all, w.connect(client.WithName(fmt.Sprint("worker-", wave, "-", i))))
			_, err := all[i].Subscribe(w.ctx, "a")
			w.ok(err, "subscribe")
		}
		time.Sleep(25 * time.Second)
		for _, c := range all {
			_ = c.Close()
		}
	}
	time.Sleep(30 * time.Second)
	if now := m.node().Catalog.State().Index; now-before > 10 { // the nodes announce themselves now and then
		t.Errorf("for 250 clients, the catalog has got %d commands", now-before)
	}
	text := m.next().events()
	if came, left := strings.Count(text, " connected to "), strings.Count(text, " left node"); came == 0 || left == 0 || max(came, left) > timeline.MostOfKind {
		t.Errorf("%d clients came, and %d left", came, left)
	}
	m.next().wantEvents("created stream a", `"worker-4-.*" at \S+ left`)
}

// sudden returns what why says at a node about steps.
func (m *machine) sudden() (text string, err error) {
	err = m.w.admin(m, func(ctx context.Context, c *grpc.ClientConn) error {
		r, err := adminv1.NewFindingServiceClient(c).Examine(ctx, new(adminv1.ExamineRequest))
		for _, f := range diagnose.FindingsOf(r.GetReport().GetFindings()) {
			if f.Kind == steps.KindSuddenChange {
				text += f.Text() + "\n"
			}
		}
		return err
	})
	return text, err
}

func (m *machine) wantSudden(pattern string) {
	m.w.t.Helper()
	text, err := m.sudden()
	if !regexp.MustCompile(pattern).MatchString(text) {
		err = errors.Join(err, fmt.Errorf("node %d says %q, want %q", m.id, text, pattern))
	}
	m.w.ok(err, "why")
}

func TestWhyJoinsStepsToEvents(t *testing.T) {
	w := newCluster(t, 3)
	for _, name := range []string{"a", "b", "other"} {
		w.create(&adminv1.Stream{Name: name, Subjects: []string{name, name + ".>"}})
	}
	_, stopShop := w.publishSteadily("shop", "a")
	w.publishSteadily("bank", "b.new")
	hangMail, _ := w.publishSteadily("mail", "other")
	time.Sleep(2 * time.Minute)
	w.machines[0].wantSudden(`^$`)

	w.change(&adminv1.Stream{Name: "other", Retention: &adminv1.Retention{MaxRecords: 1000}}, "retention.max_records")
	stopShop()
	time.Sleep(time.Minute)
	w.machines[0].wantSudden(`^Publishes to stream a fell from \S+ to 0.00/s at \S+ UTC, \S+ after the native client "shop.*" at \S+ left node`)

	w.ok(w.admin(w.machines[2], func(ctx context.Context, c *grpc.ClientConn) error {
		_, err := adminv1.NewStreamServiceClient(c).UpdateStream(ctx, &adminv1.UpdateStreamRequest{RemoveSubjects: true,
			Stream: &adminv1.Stream{Name: "b", Subjects: []string{"b"}, Etag: w.streamNamed("b").ETag()}, UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"subjects"}}})
		return err
	}), "remove a subject")
	time.Sleep(time.Minute)
	w.machines[1].restart() // it has no history of its own
	w.await("restart", time.Minute, w.complete)
	w.machines[1].wantSudden(`Publishes to stream b fell from \S+ to 0.00/s at \S+ UTC, \S+ after anonymous@\S+ changed stream b: ` +
		`subjects from b b.> to b\..*tidewire stream edit b --add-subject 'b.>'`)
	if text, _ := w.machines[1].sudden(); strings.Contains(text, "other") {
		t.Errorf("a change of another stream is named: %s", text)
	}

	time.Sleep(2 * time.Minute)
	hangMail()
	time.Sleep(time.Minute)
	w.machines[0].wantSudden(`stream other fell from \S+ to 0.00/s at \S+ UTC. The native client "mail.*" at \S+ stopped publishing at that time`)
}
