package raft

import (
	"bytes"
	"errors"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/tidewire/tidewire/raft/internal/entryfmt"
	"github.com/tidewire/tidewire/storage"
)

// words is an Attachment that remembers the data of all control entries.
type words struct {
	mu  sync.Mutex
	all string
}

func (w *words) Apply(data []byte) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if bytes.HasPrefix(data, []byte("future")) {
		return errors.New("unknown command")
	}
	w.all += string(data) + " "
	return nil
}

func (w *words) Snapshot() []byte { return []byte(w.get()) }

func (w *words) Restore(data []byte) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.all = string(data)
	return nil
}

func (w *words) get() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.all
}

func (w *words) attach(c *PartitionConfig) { c.Attachment = w }

func (p *testPartition) record(t *testing.T, sequence uint64) {
	t.Helper()
	pend := p.publish(&Pending{Producer: 1, Sequence: sequence, Count: 1}, batch(1, sequence, 100))
	if pend.Err != nil || pend.Offset != storage.Offset(sequence) {
		t.Fatalf("record %d: %+v", sequence, pend)
	}
}

// Control entries have no offsets, and do not disturb the records around them. Their effect survives a kill and a clean stop.
func TestControlEntriesSurvive(t *testing.T) {
	n := newNode(t)
	n.open()
	w := &words{}
	p := n.partition(w.attach).lead()
	p.record(t, 0)
	must(t, p.Control([]byte("a")))
	if got := w.get(); got != "a " {
		t.Fatalf("after Control: %q", got)
	}
	p.record(t, 1)
	must(t, p.Control([]byte("b")))
	p.record(t, 2)
	wantErr(t, p.Control(nil), ErrTooLarge)
	wantErr(t, p.Control(make([]byte, MaxEntryBytes+1)), ErrTooLarge)

	killed := n.copyKilled()
	p.Close()
	wantErr(t, p.Control([]byte("c")), ErrNotLeader)
	killed.open()
	w = &words{}
	p = killed.partition(w.attach).lead()
	if got := w.get(); got != "a b " || p.HighWatermark() != 3 {
		t.Fatalf("after a kill: %q, high watermark %d", got, p.HighWatermark())
	}
	p.record(t, 3)
	p.Close() // takes a snapshot
	killed.close()
	killed.open()
	w = &words{}
	p = killed.partition(w.attach).lead()
	defer p.Close()
	if got := w.get(); got != "a b " {
		t.Fatalf("after a clean stop: %q", got)
	}
	must(t, p.Control([]byte("c")))
	p.record(t, 4)
	if got := p.readAll(100); len(got) != 5 {
		t.Fatalf("%d records", len(got))
	}
}

func TestControlWorksAsSoonAsTheLeadershipIsAnnounced(t *testing.T) {
	n := newNode(t)
	n.open()
	opened, result := make(chan *testPartition, 1), make(chan error, 1)
	p := n.partition(new(words).attach, func(c *PartitionConfig) {
		c.Leadership = func(leads bool, _ storage.Term) {
			if !leads {
				return
			}
			p := <-opened
			go func() { result <- p.Control([]byte("a")) }()
			for range 10000 { // lets that goroutine go first
				runtime.Gosched()
			}
		}
	})
	defer p.Close()
	opened <- p
	must(t, <-result)
}

// A follower that was away gets control entries from the log, or, if the leader has deleted them, in a snapshot.
func TestFollowersGetControlEntries(t *testing.T) {
	all := map[ServerID]*words{}
	for _, id := range trioIDs {
		all[id] = &words{}
	}
	g := newTrio(t, func(id ServerID, c *PartitionConfig) {
		lasting(id, c)
		c.Attachment = all[id]
	}, func(c *storage.Config) { c.SegmentBytes = 1 << 20 })
	leader := g.leader()
	away := trioIDs[2]
	if leader.id() == away {
		away = trioIDs[1]
	}
	same := func(want string) {
		t.Helper()
		for id, w := range all {
			eventually(t, "the state of "+string(id), func() bool { return w.get() == want })
		}
	}
	must(t, leader.Control([]byte("a")))
	same("a ")
	g.net.isolate(away, true)
	must(t, leader.Control([]byte("b")))
	g.net.isolate(away, false)
	leader = g.leader()
	must(t, leader.Control([]byte("c")))
	same("a b c ")

	g.net.isolate(away, true)
	leader = g.leader(away)
	must(t, leader.Control([]byte("d")))
	for i := range uint64(30) {
		must(t, leader.publish(&Pending{Producer: 1, Sequence: i, Count: 1}, batch(1, i, 100_000)).Err)
	}
	start, err := leader.Retain(Retention{Records: 1}, nil)
	must(t, err)
	eventually(t, "the trimmed log", func() bool { return start > 0 && leader.Log().Bounds().Start > 0 })
	g.net.isolate(away, false)
	same("a b c d ")
	eventually(t, "the follower's log", func() bool { return g.replicas[away].Log().Bounds().Start > 0 })
}

// A node that cannot read a command stops instead of ignoring it.
func TestUnknownControlEntryEndsTheGroup(t *testing.T) {
	for name, attachment := range map[string]Attachment{"unknown command": &words{}, "no attachment": nil} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			n.open()
			p := n.partition(func(c *PartitionConfig) { c.Attachment = attachment }).lead()
			defer p.Close()
			wantErr(t, p.Control([]byte("future")), ErrFailed)
			if err := <-n.fatal; !strings.Contains(err.Error(), "control entry at index") {
				t.Fatal(err)
			}
		})
	}
}

// Before the first control entry, entries have version 1 and the state has version 3.
func TestControlVersions(t *testing.T) {
	state := sampleState()
	old := state.encode()
	state.attached = []byte("positions")
	b := state.encode()
	if entryfmt.EncodeLogStart(1)[0] != 1 || sealed(1, 1, 0, 1)[0] != 1 || entryfmt.EncodeControl([]byte("a"))[0] != 2 || old[0] != 3 || b[0] != 4 {
		t.Fatal("a wrong version")
	}
	got, err := decodeState(b, defaultLimits)
	if err != nil || string(got.attached) != "positions" || !bytes.Equal(got.encode(), b) {
		t.Fatalf("%+v, %v", got, err)
	}
	_, err = decodeState(b[:len(old)], defaultLimits)
	wantErr(t, err, ErrFormat)
	b[0] = sourcesVersion + 1
	_, err = decodeState(b, defaultLimits)
	wantErr(t, err, storage.ErrVersion)
	wantErr(t, noAttachment{}.Restore([]byte("positions")), errNoAttachment)

	entry := entryfmt.EncodeControl([]byte("a"))
	entry[0] = entryfmt.MaxEntryVersion + 1
	_, err = entryfmt.Parse(entry)
	wantErr(t, err, storage.ErrVersion)
	_, err = entryfmt.Parse(entryfmt.EncodeControl(nil))
	wantErr(t, err, ErrFormat)
}
