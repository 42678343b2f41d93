package raft

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft/internal/entryfmt"
	"github.com/tidewire/tidewire/storage"
)

// withNames returns the conditions of a batch whose records have these names. A record with an empty name has no id.
func withNames(names ...string) *wire.Conditions {
	c := new(wire.Conditions)
	for _, name := range names {
		id := wire.IDOf(name)
		c.IDs = append(c.IDs, id[:]...)
	}
	return c
}

// named returns a batch of a producer without deduplication, with a record for each name.
func named(names ...string) *Pending {
	return &Pending{Count: uint32(len(names)), If: withNames(names...)}
}

func stateWithIDs(attached []byte) *partitionState {
	s := sampleState()
	s.attached = attached
	s.ids.clock = 100
	for i := range 20 {
		s.ids.add(storedID{id: wire.IDOf(fmt.Sprint(i)), offset: storage.Offset(100 + 3*i), clock: int64(i / 2)})
	}
	return s
}

func (s *scriptedRaft) offer(pend *Pending) error { return s.p.Publish(pend, batch(1, 2, 30)) }

func wantDuplicates(t *testing.T, err error, want ...DuplicateRecord) {
	t.Helper()
	dup, ok := errors.AsType[*DuplicateError](err)
	if !ok || !slices.Equal(dup.Records, want) || dup.Quorum != 2 || dup.Voters != 3 {
		t.Fatalf("got %v (%+v), want duplicates %+v", err, dup, want)
	}
}

func TestIDsAreStoredOnce(t *testing.T) {
	s := scripted(t, 1)
	must(t, s.offer(named("a", "", "b")))
	wantErr(t, s.offer(named("c", "b")), ErrUndecided) // the first b may be lost yet
	wantErr(t, s.offer(named("c", "c")), ErrRepeatedID)
	must(t, s.offer(named("c", ""))) // the refused batches have left no claim
	s.commit(s.take(), 1)
	s.commit(s.take(), 1)
	wantDuplicates(t, s.offer(named("b", "", "x", "a", "c")), DuplicateRecord{0, 2}, DuplicateRecord{3, 0}, DuplicateRecord{4, 3})
	must(t, s.offer(&Pending{Count: 1}))
	if e := s.commit(s.take(), 1); e.Payload[0] != 1 || len(s.p.claimed) != 0 {
		t.Fatalf("an entry without ids has version %d; %d ids are claimed", e.Payload[0], len(s.p.claimed))
	}
}

// What was in flight when leadership was lost is decided by the log of the next leader.
func TestIDsAfterLostLeadership(t *testing.T) {
	s := scripted(t, 2)
	must(t, s.offer(named("stored")))
	must(t, s.offer(named("lost")))
	stored, lost := s.take(), s.take()
	s.p.leadership(false, 1)
	s.commitOnly(stored, 1)
	stored.waiter.resolved(nil, errors.New("leadership lost"))
	lost.waiter.resolved(nil, errors.New("leadership lost"))
	s.p.leadership(true, 3)
	wantDuplicates(t, s.offer(named("lost", "stored")), DuplicateRecord{1, 0})
	must(t, s.offer(named("lost")))
	s.commit(s.take(), 3)
}

func at(offset uint64) *Pending {
	return &Pending{Count: 1, If: &wire.Conditions{AtOffset: true, Offset: offset}}
}

func TestExpectedOffset(t *testing.T) {
	s := scripted(t, 1)
	must(t, s.offer(at(0)))
	wantErr(t, s.offer(at(0)), ErrUndecided) // the first one may be lost yet
	must(t, s.offer(at(1)))
	wantErr(t, s.offer(at(3)), ErrOffset)
	s.commit(s.take(), 1)
	s.commit(s.take(), 1)
	err := s.offer(at(0))
	if wrong, ok := errors.AsType[*OffsetError](err); !ok || wrong.Next != 2 || wrong.Expected != 0 {
		t.Fatal(err)
	}
	s.p.leadership(false, 1)
	s.p.leadership(true, 2)
	must(t, s.offer(at(2)))
	s.commit(s.take(), 2)
}

// A producer gives up the sequences of duplicates. It need not change its other batches.
func TestSkippedSequences(t *testing.T) {
	s := scripted(t, 1)
	send := func(sequence, skipped uint64, names ...string) (*Pending, error) {
		pend := &Pending{Producer: 5, Sequence: sequence, Count: uint32(len(names)), If: withNames(names...)}
		pend.If.Skipped = skipped
		return pend, s.p.Publish(pend, batch(5, sequence, 30))
	}
	must(t, s.offer(named("a", "b")))
	s.commit(s.take(), 1)
	s.answered(1)

	_, err := send(0, 0, "x", "a")
	wantDuplicates(t, err, DuplicateRecord{1, 0})
	_, err = send(2, 0, "b", "c") // not only a gap
	wantDuplicates(t, err, DuplicateRecord{0, 1})
	_, err = send(4, 0, "d")
	wantErr(t, err, ErrSequenceGap)

	first, err := send(1, 1, "x")
	must(t, err)
	_, err = send(3, 0, "c")
	wantErr(t, err, ErrSequenceGap)
	second, err := send(3, 1, "c")
	must(t, err)
	third, err := send(4, 0, "d")
	must(t, err)
	s.commit(s.take(), 1)
	s.commit(s.take(), 1)
	again, err := send(3, 1, "c") // its answer was lost
	must(t, err)
	s.answered(4)
	wantOffsets(t, []*Pending{first, second, third, again}, 2, 3, 4, 3)
	if _, next, _ := s.p.NextSequence(5); next != 5 {
		t.Fatalf("next sequence %d", next)
	}
}

func TestIDsAreForgotten(t *testing.T) {
	s := scripted(t, 1)
	now := time.UnixMilli(1e12)
	s.p.cfg.Clock = func() time.Time { return now }
	store := func(names ...string) {
		t.Helper()
		must(t, s.offer(named(names...)))
		s.commit(s.take(), 1)
	}
	store("a")
	now = now.Add(time.Hour) // counts as a second
	store("b")
	for range idRetention/time.Second - 1 {
		now = now.Add(time.Second)
		store("")
	}
	wantDuplicates(t, s.offer(named("a", "b")), DuplicateRecord{0, 0}, DuplicateRecord{1, 1})
	now = now.Add(time.Second)
	store("")
	wantDuplicates(t, s.offer(named("a", "b")), DuplicateRecord{1, 1})
	now = now.Add(time.Hour)
	store("")
	if s.p.state.ids.ring != nil {
		t.Fatal("an empty window needs memory")
	}
	store("a")
	wantDuplicates(t, s.offer(named("a", "b")), DuplicateRecord{0, 123})
}

// The state has version 5 only as long as there are ids.
func TestStateWithIDs(t *testing.T) {
	for _, attached := range [][]byte{nil, []byte("positions")} {
		b := stateWithIDs(attached).encode()
		got, err := decodeState(b, defaultLimits)
		must(t, err)
		offset, _, ok := got.ids.find(wire.IDOf("7"))
		if b[0] != 5 || !bytes.Equal(got.encode(), b) || !ok || offset != 121 || got.ids.len() != 20 || !bytes.Equal(got.attached, attached) {
			t.Fatalf("version %d, %d ids, offset %d", b[0], got.ids.len(), offset)
		}
		for range 200 {
			got.ids.advance(1e9, nil)
		}
		if b := got.encode(); b[0] > attachedVersion {
			t.Fatalf("version %d without ids", b[0])
		}
	}
}

// The ids survive a kill, a clean stop, and the death of the leader.
func TestIDsSurvive(t *testing.T) {
	n := newNode(t)
	n.open()
	p := n.partition().lead()
	must(t, p.publish(named("a", "b"), batch(0, 0, 100)).Err)
	killed := n.copyKilled()
	p.Close()
	for range 2 { // after the kill, and after a stop
		killed.open()
		p = killed.partition().lead()
		err := p.Publish(named("c", "b"), batch(0, 0, 100))
		if dup, ok := errors.AsType[*DuplicateError](err); !ok || !slices.Equal(dup.Records, []DuplicateRecord{{1, 1}}) {
			t.Fatal(err)
		}
		p.Close()
		killed.close()
	}
}

func TestANewLeaderKnowsTheIDs(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newTrio(t, nil)
		old := g.leader()
		must(t, old.publish(named("a"), batch(0, 0, 100)).Err)
		g.net.isolate(old.id(), true)
		leader := g.leader(old.id())
		err := leader.Publish(named("a"), batch(0, 0, 100))
		if dup, ok := errors.AsType[*DuplicateError](err); !ok || dup.Records[0].Offset != 0 {
			t.Fatal(err)
		}
		must(t, leader.publish(named("b"), batch(0, 0, 100)).Err)
		g.net.isolate(old.id(), false)
	})
}

// TestIDsProperty publishes ids in random order, with commits, refusals, changes of leader and snapshots in between. Each id must be in the
// log at most once, and where a DuplicateError says.
func TestIDsProperty(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		w := &publishTest{rt: rt, t: t, term: 1, answered: map[*Pending]int{}, next: map[uint64]uint64{}}
		w.s = scripted(t, rapid.IntRange(1, MaxInFlight).Draw(rt, "in flight"))
		stored := map[wire.ID]storage.Offset{} // as answers to duplicates say
		rt.Repeat(map[string]func(*rapid.T){
			"publish": func(rt *rapid.T) {
				names := rapid.SliceOfNDistinct(rapid.StringMatching("[a-h]"), 1, 4, rapid.ID).Draw(rt, "names")
				err := w.s.offer(named(names...))
				if dup, ok := errors.AsType[*DuplicateError](err); ok {
					for _, r := range dup.Records {
						stored[wire.IDOf(names[r.Index])] = r.Offset
					}
				} else if err != nil && !errors.Is(err, ErrUndecided) {
					rt.Fatal(err)
				}
			},
			"commit": w.commit, "refuse": w.refuse, "lose": w.loseLeadership, "restore": w.restore,
		})
		w.commitAll()
		found := map[wire.ID]storage.Offset{}
		for _, e := range w.s.log {
			if e.Records == 0 {
				continue
			}
			h, err := entryfmt.Parse(e.Payload)
			must(t, err)
			for ids := entryfmt.IDs(e.Payload, h); len(ids) > 0; {
				var id entryfmt.ID
				id, ids = entryfmt.NextID(ids)
				if before, twice := found[id.Id]; twice {
					rt.Fatalf("an id is at %d and %d", before, e.Base+storage.Offset(id.Record))
				}
				found[id.Id] = e.Base + storage.Offset(id.Record)
			}
		}
		for id, offset := range stored {
			if found[id] != offset {
				rt.Fatalf("an id is at %d, the answer said %d", found[id], offset)
			}
		}
	})
}
