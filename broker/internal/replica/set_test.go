package replica

import "testing"

func TestSetIsCopiedOnlyForAll(t *testing.T) {
	var ps Set
	ps.init()
	key := Key{Stream: 1}
	p := new(Partition)
	empty := ps.All()
	add := func(all map[Key]*Partition) { all[key] = p }
	allocations := testing.AllocsPerRun(10, func() {
		ps.Change(add)
		if ps.Get(key) != p || ps.Len() != 1 {
			t.Fatal("the set lacks the partition")
		}
	})
	if allocations > 0 {
		t.Errorf("a change costs %v allocations", allocations)
	}
	full := ps.All()
	ps.Change(func(all map[Key]*Partition) { delete(all, key) })
	if len(empty) != 0 || full[key] != p || ps.Get(key) != nil || len(ps.All()) != 0 {
		t.Errorf("the snapshots are %v, %v and %v", empty, full, ps.All())
	}
}
