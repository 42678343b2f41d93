//go:build !race

package latest

import (
	"encoding/binary"
	"runtime"
	"testing"

	"github.com/tidewire/tidewire/storage"
)

func TestKeyBytesCoverTheHeap(t *testing.T) {
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	for _, keep := range []int{1, 2, 10, MaxKeep} {
		before, d := heap(), newDirectory(keep)
		least, most := KeyBytes(keep), int64(0)
		for n := int64(1); n <= 20_000; n++ {
			var key digest
			binary.LittleEndian.PutUint64(key[:], uint64(n))
			for range keep + 1 {
				d.add(key, placeOf(storage.Offset(n), false))
			}
			if n >= 10_000 && n%500 == 0 {
				each := (heap() - before) / n
				least, most = min(least, each), max(most, each)
			}
		}
		if t.Logf("history %d: %d to %d bytes a key", keep, least, most); most > KeyBytes(keep) {
			t.Errorf("a key counts for only %d", KeyBytes(keep))
		}
		d.trim(19_000)
		if d.shrink(); heap()-before > 4000*KeyBytes(keep) || d.size() != 1001 {
			t.Errorf("history %d: removed keys keep their memory", keep)
		}
	}
}
