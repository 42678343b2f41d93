package replica

import (
	"slices"
	"testing"

	"github.com/tidewire/tidewire/storage"
)

// Ranges that touch or overlap become one. Ranges that retention has removed are not reported.
func TestDamage(t *testing.T) {
	var d Damage
	add := func(start, end storage.Offset, want ...DamagedRange) {
		t.Helper()
		d.add(&storage.CorruptError{Start: start, End: end})
		if got := d.RangesFrom(0); !slices.Equal(got, want) {
			t.Fatalf("after [%d, %d): %v, want %v", start, end, got, want)
		}
	}
	add(5, 5)
	add(10, 20, DamagedRange{10, 20})
	add(10, 20, DamagedRange{10, 20})
	add(30, 40, DamagedRange{10, 20}, DamagedRange{30, 40})
	add(0, 5, DamagedRange{0, 5}, DamagedRange{10, 20}, DamagedRange{30, 40})
	add(22, 23, DamagedRange{0, 5}, DamagedRange{10, 20}, DamagedRange{22, 23}, DamagedRange{30, 40})
	add(20, 22, DamagedRange{0, 5}, DamagedRange{10, 23}, DamagedRange{30, 40})
	add(12, 35, DamagedRange{0, 5}, DamagedRange{10, 40})
	add(3, 12, DamagedRange{0, 40})
	add(50, 60, DamagedRange{0, 40}, DamagedRange{50, 60})
	if got := d.RangesFrom(39); !slices.Equal(got, []DamagedRange{{39, 40}, {50, 60}}) {
		t.Errorf("from 39: %v", got)
	}
	if got := d.RangesFrom(60); len(got) != 0 {
		t.Errorf("from 60: %v", got)
	}
}
