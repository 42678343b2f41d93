package raft

import (
	"errors"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// withKeys returns a batch of one record for each key. The sequence of the first one identifies the batch in the log.
func withKeys(sequence uint64, keys ...Key) *Pending {
	return &Pending{Sequence: sequence, Count: uint32(len(keys)), Keys: &Keys{Records: keys}}
}

// ifKey adds a condition. known is what the directory of keys says.
func (pend *Pending) ifKey(rule wire.KeyCondition, at uint64, stored Newest, known storage.Offset) *Pending {
	pend.If = &wire.Conditions{Key: rule, Offset: at}
	pend.Keys.Stored, pend.Keys.Known = stored, known
	return pend
}

func wantNewest(t *testing.T, err error, end storage.Offset) {
	t.Helper()
	if changed, ok := errors.AsType[*KeyError](err); !ok || changed.Newest.End != end {
		t.Fatalf("%v, want a newest record before %d", err, end)
	}
}

func TestConditionsOnKeys(t *testing.T) {
	s := scripted(t, 1)
	a, b := Key{Hash: 1}, Key{Hash: 2}
	must(t, s.offer(withKeys(0, a, b)))
	s.commit(s.take(), 1)
	if s.p.TracksKeys() {
		t.Fatal("keys are remembered before anybody needs them")
	}
	wantErr(t, s.offer(withKeys(2, a).ifKey(wire.KeyFree, 0, Newest{}, 0)), ErrUndecided) // the directory does not know the records yet
	if !s.p.TracksKeys() {
		t.Fatal("keys are not remembered")
	}
	wantNewest(t, s.offer(withKeys(2, a).ifKey(wire.KeyFree, 0, Newest{End: 1}, 2)), 1)
	wantNewest(t, s.offer(withKeys(2, a).ifKey(wire.KeyAt, 1, Newest{End: 1}, 2)), 1)
	wantNewest(t, s.offer(withKeys(2, Key{Hash: 3}).ifKey(wire.KeyAt, 0, Newest{}, 2)), 0)
	wantNewest(t, s.offer(withKeys(2, Key{Hash: 3}).ifKey(wire.KeyAt, 1<<64-1, Newest{}, 2)), 0)

	must(t, s.offer(withKeys(2, a).ifKey(wire.KeyAt, 0, Newest{End: 1}, 2)))
	late := withKeys(3, a).ifKey(wire.KeyAt, 0, Newest{End: 1}, 2)
	must(t, s.offer(late))                                                   // it is refused when the record in flight is committed
	must(t, s.offer(withKeys(3, a).ifKey(wire.KeyAt, 2, Newest{End: 1}, 2))) // it is lost together with the other one
	must(t, s.offer(withKeys(4, b).ifKey(wire.KeyAt, 1, Newest{End: 2}, 2))) // other keys do not matter
	s.answered(1)                                                            // the first batch
	s.commit(s.take(), 1)
	s.answered(2)
	wantNewest(t, late.Err, 3)
	s.commit(s.take(), 1)
	wantNewest(t, s.offer(withKeys(5, a).ifKey(wire.KeyAt, 0, Newest{End: 1}, 2)), 4)

	deletion := Key{Hash: 1, Deletes: true}
	must(t, s.offer(withKeys(5, deletion)))
	must(t, s.offer(withKeys(6, a).ifKey(wire.KeyFree, 0, Newest{End: 1}, 2)))
	s.commit(s.take(), 1)
	s.commit(s.take(), 1)
	wantErr(t, s.offer(&Pending{Count: 1, If: &wire.Conditions{Key: wire.KeyFree}}), ErrFormat)
}

// The partition forgets the keys when nobody has used a condition for a while.
func TestKeysAreForgotten(t *testing.T) {
	s := scripted(t, 1)
	fill := func(first uint64) {
		keys := make([]Key, maxRecentKeys)
		for i := range keys {
			keys[i].Hash = first + uint64(i)
		}
		must(t, s.offer(withKeys(0, keys...)))
		s.commit(s.take(), 1)
	}
	must(t, s.offer(withKeys(0, Key{Hash: 1}).ifKey(wire.KeyFree, 0, Newest{}, 0)))
	s.commit(s.take(), 1)
	fill(10)
	fill(1 << 20)
	wantNewest(t, s.offer(withKeys(0, Key{Hash: 1}).ifKey(wire.KeyFree, 0, Newest{}, 0)), 1)
	fill(2 << 20) // now the first half is forgotten
	end := s.p.HighWatermark()
	wantErr(t, s.offer(withKeys(0, Key{Hash: 1}).ifKey(wire.KeyFree, 0, Newest{}, 0)), ErrUndecided)
	wantNewest(t, s.offer(withKeys(0, Key{Hash: 1}).ifKey(wire.KeyFree, 0, Newest{End: 1}, end)), 1)
	fill(3 << 20)
	fill(4 << 20)
	if s.p.TracksKeys() || s.p.keys.newer != nil {
		t.Fatal("the keys are still remembered")
	}
}

// TestKeysProperty changes keys in random order, with and without conditions, while leaders change and the directory of keys lags behind.
// In the log, each condition must have held. Each refusal must be right.
func TestKeysProperty(t *testing.T) {
	type change struct {
		key Key
		If  wire.Conditions
	}
	rapid.Check(t, func(rt *rapid.T) {
		w := &publishTest{rt: rt, t: t, term: 1, answered: map[*Pending]int{}, next: map[uint64]uint64{}}
		w.s = scripted(t, rapid.IntRange(1, MaxInFlight).Draw(rt, "in flight"))
		var changes []change // by their sequence
		// newest returns the newest committed record of a key below an offset.
		newest := func(hash uint64, below storage.Offset) (n Newest) {
			for _, e := range w.s.log {
				if e.Records == 0 {
					continue
				}
				records, err := Descriptors(e)
				must(t, err)
				for d := range records {
					if c := changes[d.Sequence]; c.key.Hash == hash && d.Offset < below {
						n = Newest{d.Offset + 1, c.key.Deletes}
					}
				}
			}
			return n
		}
		holds := func(c *wire.Conditions, n Newest) bool {
			return c.Key == 0 || c.Key == wire.KeyFree && (n.End == 0 || n.Deleted) || c.Key == wire.KeyAt && n.End > 0 && uint64(n.End)-1 == c.Offset
		}
		rt.Repeat(map[string]func(*rapid.T){
			"publish": func(rt *rapid.T) {
				c := change{key: Key{Hash: rapid.Uint64Range(1, 3).Draw(rt, "key"), Deletes: rapid.Bool().Draw(rt, "deletes")}}
				c.If.Key = rapid.SampledFrom([]wire.KeyCondition{0, wire.KeyAt, wire.KeyFree}).Draw(rt, "condition")
				known := w.s.p.HighWatermark()
				known -= min(known, storage.Offset(rapid.IntRange(0, 4).Draw(rt, "lag")))
				pend := withKeys(uint64(len(changes)), c.key)
				if rapid.IntRange(0, 9).Draw(rt, "without keys") == 0 && c.If.Key == 0 {
					pend.Keys = nil
				}
				if c.If.Key == wire.KeyAt {
					c.If.Offset = rapid.Uint64Range(0, uint64(w.s.p.tail)).Draw(rt, "offset")
					if n := newest(c.key.Hash, 1<<62); n.End > 0 && rapid.Bool().Draw(rt, "newest") {
						c.If.Offset = uint64(n.End - 1)
					}
				}
				if c.If.Key != 0 {
					pend.ifKey(c.If.Key, c.If.Offset, newest(c.key.Hash, known), known)
				}
				changes = append(changes, c)
				switch err := w.s.offer(pend); {
				case err == nil, errors.Is(err, ErrUndecided):
				case !errors.Is(err, ErrKey):
					rt.Fatal(err)
				case holds(&c.If, newest(c.key.Hash, 1<<62)):
					rt.Fatalf("%+v was refused (%v), but holds", c, err)
				}
			},
			"commit": w.commit, "refuse": w.refuse, "lose": w.loseLeadership, "restore": w.restore,
		})
		w.commitAll()
		for _, e := range slices.Clone(w.s.log) {
			if e.Records == 0 {
				continue
			}
			records, err := Descriptors(e)
			must(t, err)
			for d := range records {
				if c := changes[d.Sequence]; !holds(&c.If, newest(c.key.Hash, d.Offset)) {
					rt.Fatalf("offset %d has %+v, but the newest record was %+v", d.Offset, c, newest(c.key.Hash, d.Offset))
				}
			}
		}
	})
}
