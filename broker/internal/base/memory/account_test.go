package memory

import (
	"errors"
	"sync"
	"testing"
)

func TestWhoIsRefused(t *testing.T) {
	const limit, small = 64 << 20, 1 << 20
	take := func(bytes int64) func(*Budget) bool {
		return func(b *Budget) bool { return b.Open().Take(bytes) == nil }
	}
	for name, c := range map[string]struct {
		take func(*Budget) bool
		most int64 // that others may have used
	}{
		"a small holder": {take(small), limit - small},
		"a large holder": {take(small + 1), limit/4*3 - small - 1},
		"a part of one":  {func(b *Budget) bool { return b.Open().Part().Take(small+1) == nil }, limit/4*3 - small - 1},
		"spare bytes":    {func(b *Budget) bool { return b.Open().TakeSpare(small) }, limit/4 - small},
		"another node":   {func(b *Budget) bool { return b.OpenForPeer().Take(small) == nil }, 2*limit - small},
	} {
		b := budgetOf(limit)
		if b.Add(c.most + 1); c.take(b) || b.Used() != c.most+1 {
			t.Errorf("%s: there is room beside %d bytes", name, c.most+1)
		}
		if b.Add(-1); !c.take(b) {
			t.Errorf("%s: there is no room beside %d bytes", name, c.most)
		}
	}
}

func TestFreeBytes(t *testing.T) {
	a := new(Budget).Open()
	if err := a.Take(freeBytes); err != nil {
		t.Error(err)
	}
	if _, full := errors.AsType[*FullError](a.Take(1)); !full {
		t.Error("more than freeBytes are free")
	}
}

func TestCloseGivesAllBack(t *testing.T) {
	b := budgetOf(1 << 20)
	whole := b.Open()
	var parts sync.WaitGroup
	for range 8 {
		part := whole.Part()
		parts.Go(func() {
			for range 1000 {
				_ = part.Take(1000)
				part.Add(-100)
			}
			part.Set(5)
		})
	}
	whole.Close()
	parts.Wait()
	if b.Used() != 0 {
		t.Errorf("%d bytes are still counted", b.Used())
	}
}

func budgetOf(limit int64) *Budget {
	b := new(Budget)
	b.limit.Store(limit)
	return b
}
