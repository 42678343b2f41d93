package mirror

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

// logOf has one record at each offset, with the time at which it was stored.
func logOf(t *testing.T, stored map[uint64]uint64) reader {
	return func(from, end uint64) (runs []wire.Run, next uint64, err error) {
		for _, offset := range slices.Sorted(maps.Keys(stored)) {
			if offset >= from && offset < end {
				var b wire.Builder
				b.Reset(nil, wire.MaxBatch)
				if err := b.Append("a", nil, nil, nil, 1); err != nil {
					t.Fatal(err)
				}
				return []wire.Run{{Base: offset, Time: stored[offset], Batches: b.Finish(0, false)}}, offset + 1, nil
			}
		}
		return nil, end, nil
	}
}

func TestCommonEnd(t *testing.T) {
	type log = map[uint64]uint64
	const far = 1 << 40
	old := log{0: 10, 1: 11, 2: 12, 3: 13, 4: 14}
	for name, c := range map[string]struct {
		old, promoted     log
		end, forked, want uint64
	}{
		"the stored offset is exact":              {old, log{0: 10, 1: 11, 2: 20, 3: 21, 4: 22}, 5, 2, 2},
		"a mirror has added records after it":     {old, log{0: 10, 1: 11, 2: 12, 3: 21, 4: 22}, 5, 1, 3},
		"a leader has not answered":               {old, log{0: 10, 1: 11, 2: 20}, 3, 0, 2},
		"compaction has left nothing to compare":  {old, log{4: 22}, 5, 3, 3},
		"the old primary has reused offsets":      {log{0: 10, 1: 30, 2: 31}, old, 3, 3, 1},
		"nothing is the same":                     {old, log{0: 20, 1: 21}, 2, 2, 0},
		"recoveries have skipped offsets in both": {log{0: 10, 1: 11, far: 30}, log{0: 10, 1: 11, far: 40}, far + 1, 1, 2},
	} {
		if got, err := commonEnd(logOf(t, c.old), logOf(t, c.promoted), Range{0, c.end}, c.forked); got != c.want || err != nil {
			t.Errorf("%s: %d, %v; want %d", name, got, err, c.want)
		}
	}
}

func TestSavedFileIsReadBack(t *testing.T) {
	const a, b = `{"subject":"s","value":"a"}` + "\n", `{"subject":"s","value":"b"}` + "\n"
	for file, ok := range map[string]bool{a + b: true, b + a + b: true, a: false, b + a: false, a + b[:10]: false, a + "{}\n" + b: false} {
		if err := checkContainsLines(strings.NewReader(file), strings.NewReader(a+b)); (err == nil) != ok {
			t.Errorf("%q: %v", file, err)
		}
	}
}
