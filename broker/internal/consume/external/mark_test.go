package external

import (
	"fmt"
	"testing"

	"github.com/tidewire/tidewire/internal/record/offsets"
)

func FuzzMark(f *testing.F) {
	f.Add(Mark{Positions: [5]uint64{4: 300}, Older: offsets.Range{End: 1}, Spent: []uint64{1, 200}}.Encode())
	f.Fuzz(func(t *testing.T, s string) {
		if m, ok := DecodeMark(s); ok {
			if again, _ := DecodeMark(m.Encode()); fmt.Sprint(again) != fmt.Sprint(m) {
				t.Errorf("%v becomes %v", m, again)
			}
		}
	})
}
