package kafkatopic

import (
	"maps"
	"testing"
	"time"
	"unicode/utf8"
)

func TestTombstoneTime(t *testing.T) {
	const day = 24 * time.Hour
	for value, want := range map[string]time.Duration{"": day, "100": day, "week": day, "604800000": 7 * day} {
		if got := (Settings{DeleteRetention: value}).TombstoneTime(); got != want {
			t.Errorf("%q gives %s, want %s", value, got, want)
		}
	}
}

// What a node has accepted survives the catalog and a backup.
func FuzzSettings(f *testing.F) {
	for _, c := range Configs {
		f.Add(c.Name, forever)
		f.Add(c.Name, " a=\xff")
	}
	f.Fuzz(func(t *testing.T, name, value string) {
		s := make(Settings)
		if s.Set(name, value) != nil {
			return
		}
		restored, err := Parse(s.List())
		if err != nil || !maps.Equal(restored, s) || !utf8.ValidString(s[name]) || s.CompactionLag() < 0 {
			t.Errorf("%q became %q: %v", s, restored, err)
		}
	})
}
