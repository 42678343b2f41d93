//go:build sim || faults

package replica_test

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/backup"
	"github.com/tidewire/tidewire/internal/backup/archive"
	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/testing/s3test"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

const (
	seedParts   = 3
	seedPerPart = 160 // records, each in an entry of its own; five appends
)

// seedScene is a node with one stream, and a store with three backups of it. Each backup has added one part.
type seedScene struct {
	t      *testing.T
	leader *node.Node
	stream *catalog.Stream
	dir    string
	parts  []string // paths
	values []string // by offset; empty if the record was removed
}

func newSeedScene(t *testing.T) *seedScene {
	s := &seedScene{t: t, dir: t.TempDir(), leader: StartCluster(t, 1, func(c *env.Config) { c.SegmentBytes = 256 << 10 })[0]}
	s.stream = CreateOn(t, s.leader, catalog.StreamSpec{Name: "orders"})
	c, err := client.Connect(t.Context(), s.leader.Addr().String())
	s.must(err)
	defer c.Close()
	store, err := objects.Open(s.dir)
	s.must(err)
	for range seedParts {
		var messages []Message
		for range seedPerPart {
			s.values = append(s.values, fmt.Sprintf("%d %s", len(s.values), strings.Repeat("x", 2000)))
			messages = append(messages, Message{Subject: "orders.new", Value: s.values[len(s.values)-1]})
		}
		Publish(t, s.leader, s.stream, messages...)
		work := backup.Creation{Source: c, Cluster: s.leader.Identity.ClusterHex, Began: time.Now(),
			Streams: []backup.Stream{{ID: s.stream.ID, Name: "orders", Partitions: []backup.Partition{{End: uint64(len(s.values))}}}}}
		_, err := work.Create(t.Context(), store)
		s.must(err)
	}
	s.parts, err = filepath.Glob(filepath.Join(s.dir, "records", "*", "*", "0", "*"))
	if err != nil || len(s.parts) != seedParts {
		t.Fatalf("the store has the parts %q (%v)", s.parts, err)
	}
	return s
}

func (s *seedScene) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// forge replaces a part by a valid archive that has other records of the same size.
func (s *seedScene) forge(part int) {
	var b bytes.Buffer
	first := uint64(part * seedPerPart)
	w := archive.NewWriter(&b, first)
	for i := range uint64(seedPerPart) {
		other := Message{Subject: "orders.new", Value: strings.ReplaceAll(s.values[first+i], "x", "y")}
		s.must(w.Add(&wire.Run{Base: first + i, Epoch: 2, Time: 1, Batches: Batch(s.t, i, other)}))
	}
	_, err := w.Finish(w.End())
	s.must(err)
	s.must(os.WriteFile(s.parts[part], b.Bytes(), 0o600))
}

// join moves the replica to a new node with a backup store, and checks that it gets the leader's entries and records. It returns the node's log.
func (s *seedScene) join(store string) *observer.ObservedLogs {
	t := s.t
	core, logs := observer.New(zap.InfoLevel)
	n := StartNode(t, t.TempDir(), InCluster(s.leader), func(c *env.Config) { c.BackupStore, c.Logger = store, zap.New(core) })
	theirs := ReplicaOn(t, s.leader, s.stream).Raft.Log()
	var entries []storage.Entry
	s.must(theirs.Scan(theirs.Bounds().First, theirs.Bounds().Last, func(e storage.Entry) error {
		e.Payload = bytes.Clone(e.Payload)
		entries = append(entries, e)
		return nil
	}))
	Move(t, s.leader, s.stream, n.Identity.Node)
	ours := ReplicaOn(t, n, s.stream).Raft
	Eventually(t, "the new replica leads", ours.IsLeader)
	for _, want := range entries {
		got, err := ours.Log().Entry(want.Index)
		s.must(err)
		if got.Term != want.Term || got.Base != want.Base || got.Time != want.Time || !bytes.Equal(got.Payload, want.Payload) {
			t.Fatalf("entry %d differs from the leader's", want.Index)
		}
	}
	var got []string
	reader := ours.Reader(ours.LogStart())
	defer reader.Close()
	for {
		entries, err := reader.Next(ours.HighWatermark(), 1<<20)
		s.must(err)
		if len(entries) == 0 {
			break
		}
		for _, e := range entries {
			s.must(raft.Records(e, func(_ storage.Offset, r *wire.Record) { got = append(got, string(r.Value)) }))
		}
	}
	if want := slices.DeleteFunc(slices.Clone(s.values), func(v string) bool { return v == "" }); !slices.Equal(got, want) {
		t.Fatalf("the new replica has %d records, which are not the %d of the leader", len(got), len(want))
	}
	return logs
}

// A new replica gets the right records whatever the backup holds, and takes from the backup what is right.
func TestSeeding(t *testing.T) {
	refusing := s3test.New(t)
	refusing.SetFault(func(w http.ResponseWriter, _ *http.Request) bool {
		return s3test.Answer(w, http.StatusForbidden, "AccessDenied")
	})
	var all sync.WaitGroup // the cases mostly wait, and t.Parallel would run only one for each core
	defer all.Wait()
	// The last 32 entries and the first append may come from the leader. Each end of a fault costs up to one more append.
	for _, c := range []struct {
		name        string
		change      func(*seedScene)
		why         string // the only line about copying from the leader has this text
		least, most int64  // percent of the bytes that come from the backup
	}{
		{name: "good", change: func(*seedScene) {}, least: 70, most: 97},
		{name: "after a snapshot", least: 60, most: 97, change: func(s *seedScene) {
			p := ReplicaOn(s.t, s.leader, s.stream).Raft
			s.must(p.DeleteBelow(150))
			Eventually(s.t, "the log is trimmed", func() bool { return p.Log().Bounds().First > 1 })
			clear(s.values[:150])
		}},
		{name: "altered part", why: "the checksum of the block", least: 35, most: 67, change: func(s *seedScene) {
			b, err := os.ReadFile(s.parts[1])
			s.must(err)
			b[1000] ^= 1
			s.must(os.WriteFile(s.parts[1], b, 0o600))
		}},
		{name: "missing part", why: "no part has these records", least: 35, most: 67, change: func(s *seedScene) { s.must(os.Remove(s.parts[1])) }},
		{name: "other records", why: "differ from those of the leader", least: 35, most: 67, change: func(s *seedScene) { s.forge(1) }},
		{name: "store refuses", why: "cannot read the backup repository", change: func(s *seedScene) { s.dir = refusing.URL }},
		{name: "records removed since", why: "may have removed some", change: func(s *seedScene) {
			p := ReplicaOn(s.t, s.leader, s.stream).Raft
			Eventually(s.t, "the entries are settled", func() bool {
				done, err := p.SettleBelow(p.HighWatermark(), false)
				s.must(err)
				return done
			})
			_, err := p.Rewrite(p.Log().Settled(), raft.Thinning{All: true, Keep: func(o storage.Offset, _ *wire.Record) bool { return o != 200 }}, nil)
			s.must(err)
			s.values[200] = ""
		}},
	} {
		run := func(t *testing.T) {
			s := newSeedScene(t)
			c.change(s)
			logs := s.join(s.dir)
			why := logs.FilterMessageSnippet("from the leader").All()
			if c.why == "" && len(why) > 0 || c.why != "" && (len(why) != 1 || !strings.Contains(fmt.Sprint(why[0].Message, why[0].ContextMap()), c.why)) {
				t.Errorf("the log says %v, want one line with %q", why, c.why)
			}
			done := logs.FilterMessage("the replica has caught up").All()
			if len(done) != 1 {
				t.Fatalf("%d lines say that the replica has caught up", len(done))
			}
			seeded, sent := done[0].ContextMap()["bytes_from_backup"].(int64), done[0].ContextMap()["bytes_from_leader"].(int64)
			sum := seeded + sent
			if sum < int64(len(strings.Join(s.values, ""))) || sum > int64(len(s.values))*2200 || 100*seeded < c.least*sum || 100*seeded > c.most*sum {
				t.Errorf("%d bytes from the backup and %d from the leader, want %d to %d %% from the backup", seeded, sent, c.least, c.most)
			}
		}
		all.Go(func() { t.Run(c.name, run) })
	}
}
