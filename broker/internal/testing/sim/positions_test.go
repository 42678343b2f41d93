//go:build sim

package sim

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// resumer reads a.eu from its saved position until ctx ends, and saves the new one. At first it reads only new records.
// It returns the offsets, and whether it was told of a restore.
type resumer func(ctx context.Context) (offsets []uint64, told bool)

func (w *world) goResumer() resumer {
	c := w.connect()
	var saved []client.Position
	return func(ctx context.Context) (offsets []uint64, told bool) {
		s, err := c.Subscribe(ctx, "a.eu", client.FromPositions(saved), client.FromNext())
		if told = errors.Is(err, client.ErrOtherRecords); told {
			saved[0].Offset, saved[0].Seen, saved[0].SeenTime = err.(*client.Error).Value, 0, 0
			s, err = c.Subscribe(ctx, "a.eu", client.FromPositions(saved))
		}
		defer must(s, err).Close()
		_ = s.Each(ctx, func(r client.Record) error { offsets = append(offsets, r.Offset); return nil })
		saved = s.Positions()
		return offsets, told
	}
}

func (w *world) grpcResumer() resumer {
	service := w.logServiceAt(w.machines[0])
	var saved []*logv1.Position
	return func(ctx context.Context) (offsets []uint64, told bool) {
		for ; ctx.Err() == nil; time.Sleep(time.Second) {
			s, err := service.ConsumeStream(ctx)
			if err != nil {
				continue
			}
			_ = s.Send(&logv1.ConsumeStreamRequest{Filter: "a.eu", Positions: saved, PositionsInterval: durationpb.New(time.Second)})
			for r, err := s.Recv(); err == nil; r, err = s.Recv() {
				for _, record := range r.Records {
					offsets = append(offsets, record.Offset)
				}
				if told = told || r.Problem != nil; len(r.Positions) > 0 {
					saved = r.Positions
				}
			}
		}
		return offsets, told
	}
}

func (w *world) sseResumer() resumer {
	h, saved := w.newHost(), ""
	transport := &http.Transport{DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
		return h.DialContext(ctx, address)
	}}
	return func(ctx context.Context) (offsets []uint64, told bool) {
		for ; ctx.Err() == nil; time.Sleep(time.Second) {
			request := must(http.NewRequestWithContext(ctx, http.MethodGet, "http://"+w.machines[0].address()+"/v1/events/a.eu?keepalive=1s", nil))
			request.Header.Set("Last-Event-ID", saved)
			answer, err := transport.RoundTrip(request)
			if err != nil {
				continue
			}
			for lines := bufio.NewScanner(answer.Body); lines.Scan(); {
				var record struct{ Offset *uint64 }
				switch name, value, _ := strings.Cut(lines.Text(), ": "); {
				case name == "id":
					saved = value
				case name == "event" && value == "gap":
					told = true
				case name == "data" && json.Unmarshal([]byte(value), &record) == nil && record.Offset != nil:
					offsets = append(offsets, *record.Offset)
				}
			}
			answer.Body.Close()
		}
		return offsets, told
	}
}

// publishRegions publishes a record for each word. eu1 has the subject a.eu and the key eu1.
func (w *world) publishRegions(c *client.Client, words string) {
	for word := range strings.FieldsSeq(words) {
		time.Sleep(10 * time.Millisecond)
		must(c.Publish(w.ctx, client.Message{Subject: "a." + word[:2], Key: []byte(word), Value: []byte("value of " + word)}))
	}
}

// backUpStream returns a function that replaces stream a with a backup of this moment.
func (w *world) backUpStream(c *client.Client) (restore func()) {
	time.Sleep(time.Second) // until every replica has the last record
	var runs []byte
	for _, run := range must(c.FetchRuns(w.ctx, "a", 0, 0)).Runs {
		runs = run.AppendTo(runs)
	}
	return func() {
		n := w.machines[0].node()
		st := n.Catalog.State().Stream("a")
		must(n.Catalog.PurgeStream(w.ctx, st.ID, catalog.WithForce()))
		w.until("the id is free", func() bool { return n.Catalog.State().Purged[st.ID] == nil })
		must(n.Engine.As(auth.Identity{}).CreateStream(w.ctx, catalog.StreamSpec{Name: "a", ID: st.ID, Restoring: true, KeepLatest: st.KeepLatest}, false))
		must(w.leader("a").node().Engine.As(auth.Identity{}).Restore(w.ctx, api.Restore{Stream: st.ID, Runs: runs}))
		must(n.Engine.As(auth.Identity{}).UpdateStream(w.ctx, "a", catalog.StreamUpdate{Restored: true}, false))
		time.Sleep(time.Second)
	}
}

// The restored stream has the same id, and lower leader epochs.
func TestPublishAfterARestore(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	c := w.connect()
	for range 3 {
		w.leader("a").restart()
		w.await("unsettled", patience, w.settled)
		must(c.Publish(w.ctx, client.Message{Subject: "a"}))
	}
	w.backUpStream(c)()
	ctx, cancel := context.WithTimeout(w.ctx, 10*time.Second)
	defer cancel()
	if ack, err := c.Publish(ctx, client.Message{Subject: "a"}); err != nil || ack.Offset != 3 {
		t.Errorf("%+v, %v", ack, err)
	}
}

// backUpFiles does the same with the data directory of a standalone node.
func (w *world) backUpFiles() (restore func()) {
	m := w.machines[0]
	m.stop()
	files := m.disk.Snapshot()
	m.restart()
	return func() { m.stop(); m.disk.Restore(files); m.restart() }
}

// cutClients has no node answer a client for a while.
func (w *world) cutClients(d time.Duration) {
	for _, m := range w.machines {
		for _, h := range w.clients {
			w.net.Cut(m.ip, h.IP)
		}
	}
	time.AfterFunc(d, w.heal)
}

// The readers get the records of kept and lost. The copy has only kept, and then takes those of added.
func TestSavedPositions(t *testing.T) {
	for _, c := range []struct {
		name, kept, lost, added string
		files                   bool
		keepLatest              uint32
		before                  func(*world) // the readers resume
		want                    string
	}{
		{name: "nothing is lost", kept: "eu0 us0", added: "eu1", want: "[2] false"},
		{name: "filter", kept: "eu0", lost: "eu1 eu2", added: "eu3 us3 eu4", want: "[1 3] true"},
		{name: "no match is skipped", kept: "eu0", lost: "eu1", added: "us2 eu3", want: "[2] false"},
		{name: "beyond the end", kept: "eu0", lost: "eu1 eu2 eu3", added: "eu4", want: "[1] true"},
		{name: "compaction", kept: "eu0", lost: "eu1 eu2", added: "eu3 eu4 eu4 us9", keepLatest: 1,
			before: func(w *world) { w.compactAll(w.connect()) }, want: "[1 3] true"},
		{name: "erasure", kept: "eu0", lost: "eu1 eu2", added: "eu3 eu4 eu5",
			before: func(w *world) { w.eraseKey("eu4", "value of eu4") }, want: "[1 3] true"},
		{name: "paused nodes", kept: "eu0", lost: "eu1", added: "eu2 eu3",
			before: func(w *world) { w.cutClients(7 * time.Second) }, want: "[1 2] true"},
		{name: "election", kept: "eu0", lost: "eu1", added: "eu2 eu3", before: func(w *world) {
			w.machines[1].kill()
			w.machines[2].kill()
			time.AfterFunc(7*time.Second, w.heal)
		}, want: "[1 2] true"},
		{name: "files with the last match", kept: "eu0", lost: "us1 us2", added: "eu3 us3 eu4", files: true, want: "[1 3] true"},
		{name: "files", kept: "eu0", lost: "eu1 eu2", added: "eu3 us3 eu4", files: true, want: "[1 3] true"},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newCluster(t, map[bool]int{true: 1, false: 3}[c.files])
			w.create(&adminv1.Stream{Name: "a", KeepLatest: c.keepLatest})
			readers := map[string]resumer{"Go": w.goResumer(), "gRPC": w.grpcResumer(), "SSE": w.sseResumer()}
			read := func(d time.Duration, want string) {
				ctx, cancel := context.WithTimeout(w.ctx, d)
				defer cancel()
				var all sync.WaitGroup
				for name, resume := range readers {
					all.Go(func() {
						if got := fmt.Sprint(resume(ctx)); want != "" && got != want {
							t.Errorf("%s: offsets and notice %s, want %s", name, got, want)
						}
					})
				}
				all.Wait()
			}
			read(2*time.Second, "[] false")
			producer := w.connect()
			w.publishRegions(producer, c.kept)
			restore := w.backUpStream(producer)
			if c.files {
				restore = w.backUpFiles()
			}
			w.publishRegions(producer, c.lost)
			read(5*time.Second, "")
			read(2*time.Second, "[] false") // a run without records keeps what the check needs
			restore()
			if w.publishRegions(w.connect(), c.added); c.before != nil {
				c.before(w)
			}
			read(30*time.Second, c.want)
			read(2*time.Second, "[] false")
		})
	}
}

func TestSavedPositionWithoutARecord(t *testing.T) {
	w := newCluster(t, 1)
	w.create(&adminv1.Stream{Name: "a"})
	c := w.connect()
	w.publishRegions(c, "eu0")
	restore := w.backUpStream(c)
	w.publishRegions(c, "eu1")
	saved := must(c.Subscribe(w.ctx, "a.eu")).Positions()
	restore()
	w.publishRegions(w.connect(), "eu2 eu3")
	for ; saved[0].Offset <= 3; saved[0].Offset++ {
		if _, err := c.Subscribe(w.ctx, "a.eu", client.FromPositions(saved)); !errors.Is(err, client.ErrOtherRecords) {
			t.Errorf("at offset %d: got %v, want ErrOtherRecords", saved[0].Offset, err)
		}
	}
}

func TestPositionWithoutARecordNoticesOlderFiles(t *testing.T) {
	for _, clock := range []time.Duration{0, time.Hour, -time.Hour} {
		t.Run(fmt.Sprint("node clock ", clock), func(t *testing.T) {
			w := newCluster(t, 1)
			w.machines[0].jump = clock
			w.create(&adminv1.Stream{Name: "a"})
			c := w.connect()
			w.publishRegions(c, "eu0")
			restore := w.backUpFiles()
			w.publishRegions(c, "eu1")
			saved := must(c.Subscribe(w.ctx, "a.eu")).Positions()
			w.publishRegions(c, "eu2")
			saved = must(c.Subscribe(w.ctx, "a.eu", client.FromPositions(saved))).Positions()
			restore()
			w.publishRegions(w.connect(), "eu3 eu4")
			_, err := c.Subscribe(w.ctx, "a.eu", client.FromPositions(saved))
			if !errors.Is(err, client.ErrOtherRecords) || err.(*client.Error).Value != 1 {
				t.Errorf("got %v, want ErrOtherRecords with offset 1", err)
			}
		})
	}
}

// nextOffset returns the offset of the next record of a subscription, or the error.
func (w *world) nextOffset(s *client.Subscription) (uint64, error) {
	ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
	defer cancel()
	for r, err := range s.All(ctx) {
		return r.Offset, err
	}
	panic("All has ended without an error")
}

func TestRunningSubscriptionNoticesOlderFiles(t *testing.T) {
	w := newCluster(t, 1)
	w.create(&adminv1.Stream{Name: "a"})
	restore, c := w.backUpFiles(), w.connect()
	s := must(c.Subscribe(w.ctx, "a.eu"))
	w.publishRegions(c, "eu0")
	must(w.nextOffset(s))
	w.cutClients(20 * time.Second)
	restore()
	w.publishRegions(w.connect(), "eu1 eu2")
	if at, err := w.nextOffset(s); !errors.Is(err, client.ErrOtherRecords) {
		t.Errorf("got offset %d, %v; want ErrOtherRecords", at, err)
	}
}

func TestSavedPositionThatWasMovedOnPurpose(t *testing.T) {
	w := newCluster(t, 1)
	w.create(&adminv1.Stream{Name: "a"})
	c := w.connect()
	s := must(c.Subscribe(w.ctx, "a.eu"))
	w.publishRegions(c, "eu0 eu1 eu2")
	must(w.nextOffset(s))
	saved := s.Positions()
	saved[0].Offset++
	for range 2 {
		s = must(c.Subscribe(w.ctx, "a.eu", client.FromPositions(saved)))
		if saved = s.Positions(); must(w.nextOffset(s)) != 2 {
			t.Error("the subscription does not continue at offset 2")
		}
		w.eraseKey("eu0", "value of eu0")
	}
}

func TestSavedPositionOfAReplacedStream(t *testing.T) {
	w := newCluster(t, 1)
	w.create(&adminv1.Stream{Name: "a"})
	c := w.connect()
	saved := must(c.Subscribe(w.ctx, "a.eu")).Positions()
	must(w.machines[0].node().Catalog.PurgeStream(w.ctx, saved[0].StreamID, catalog.WithForce()))
	w.create(&adminv1.Stream{Name: "a"})
	w.publishRegions(c, "eu0")
	if at, err := w.nextOffset(must(c.Subscribe(w.ctx, "a.eu", client.FromPositions(saved), client.FromNext()))); at != 0 || err != nil {
		t.Errorf("got offset %d, %v; want the first record of the new stream", at, err)
	}
}
