//go:build !race

package subjectindex

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

// model is what an index has to say, found out in the simplest way.
type model struct {
	records []modelRecord
	next    uint64
}

type modelRecord struct {
	offset  uint64
	subject string
}

func (m *model) matching(from uint64, filter string) (all []uint64) {
	for _, r := range m.records {
		if r.offset >= from && wire.Match(filter, r.subject) {
			all = append(all, r.offset)
		}
	}
	return all
}

func (m *model) remove(gone func(offset uint64) bool) {
	m.records = slices.DeleteFunc(m.records, func(r modelRecord) bool { return gone(r.offset) })
}

func TestIndex(t *testing.T) {
	for seed := range uint64(6) {
		random := rand.New(rand.NewPCG(seed, 1))
		per := []int{0, 1, 3}[seed%3]
		first := uint64(random.IntN(10000))
		x, m := New(first, per), &model{next: first}
		type reader struct {
			Cursor
			filter string
			from   uint64
		}
		var readers []*reader
		pick := func() string {
			return fmt.Sprintf("%c.%d", 'a'+random.IntN(2), random.IntN(1+int(seed)%5*3))
		}
		for range 40 {
			switch random.IntN(10) {
			case 0:
				to := m.next - min(m.next-first, uint64(random.IntN(6000)))
				x.Trim(to)
				m.remove(func(o uint64) bool { return o < to })
			case 1:
				at := m.next - min(m.next-first, uint64(random.IntN(100)))
				x.Hide(at)
				m.remove(func(o uint64) bool { return o == at })
			case 2:
				r := &reader{filter: []string{">", "a.*", "b.1"}[random.IntN(3)], from: m.next - min(m.next-first, uint64(random.IntN(3000)))}
				r.Next, r.Want = r.from, NewSelection(r.filter)
				x.Open(&r.Cursor)
				readers = append(readers, r)
			case 3:
				m.next += uint64(random.IntN(3)) // compaction has removed records
			default:
				s := pick()
				most := 1500
				if per > 0 {
					most = 30 // the model is slow then
				}
				for range random.IntN(most) {
					if random.IntN(100) == 0 {
						s = pick()
					}
					x.Add(m.next, []byte(s), 10)
					m.records = append(m.records, modelRecord{m.next, s})
					if same := m.matching(0, s); per > 0 && len(same) > per {
						m.remove(func(o uint64) bool { return o == same[0] })
					}
					m.next++
				}
			}
			for _, r := range readers {
				want := m.matching(r.from, r.filter)
				if r.Left != uint64(len(want)) {
					t.Fatalf("seed %d: %d records are left for %s from %d, want %d", seed, r.Left, r.filter, r.from, len(want))
				}
				if len(want) > 0 && random.IntN(2) == 0 {
					if got, left, ok := x.Take(&r.Cursor); !ok || got != want[0] || left != uint64(len(want)-1) {
						t.Fatalf("seed %d: took %d, %d left, %v; want %d", seed, got, left, ok, want[0])
					}
					r.from = want[0] + 1
				}
			}
			all := m.matching(0, ">")
			if x.Seen != uint64(len(all)) || len(all) > 0 && x.Oldest() != all[0] {
				t.Fatalf("seed %d: %d records from %d on, want %d", seed, x.Seen, x.Oldest(), len(all))
			}
			var blockBytes, nameBytes int64
			for _, b := range x.blocks {
				blockBytes += b.memory()
			}
			for name := range x.ByName {
				nameBytes += int64(len(name))
			}
			if x.blockBytes != blockBytes || x.nameBytes != nameBytes || x.Bytes != 10*x.Seen {
				t.Fatalf("seed %d: blocks, names and records count %d, %d and %d bytes, want %d, %d and %d", seed, x.blockBytes, x.nameBytes, x.Bytes, blockBytes, nameBytes, 10*x.Seen)
			}
			for _, filter := range []string{"a.0", "b.*", "c"} {
				if got, want := x.Offsets(filter, x.Next), m.matching(0, filter); !slices.Equal(got, want) {
					t.Fatalf("seed %d: %s has the offsets %v, want %v", seed, filter, got, want)
				}
			}
			count := uint64(0)
			x.Each(NewSelection("a.*"), func(s *Subject) { count += s.Count })
			some := m.matching(0, "a.*")
			if newest, found := x.Newest(NewSelection("a.*")); count != uint64(len(some)) || found != (len(some) > 0) || found && newest != some[len(some)-1] {
				t.Fatalf("seed %d: a.* has %d records, the newest at %d, want %d", seed, count, newest, len(some))
			}
		}
	}
}
