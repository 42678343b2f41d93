package streamrules

import (
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestRaises(t *testing.T) {
	st := &catalog.Stream{Retention: wire.Retention{MaxRecords: 5}, KeepLatest: 2, Notes: streamnotes.NATS.Set(nil, `{"retention":"interest"}`)}
	for what, c := range map[string]struct {
		update catalog.StreamUpdate
		want   bool
	}{
		"a lower limit":        {catalog.StreamUpdate{Retention: &wire.Retention{MaxRecords: 4, MaxAge: time.Hour}}, false},
		"no limit":             {catalog.StreamUpdate{Retention: &wire.Retention{}}, true},
		"more of each subject": {catalog.StreamUpdate{KeepLatest: new(uint32(3))}, true},
		"a description":        {catalog.StreamUpdate{Notes: streamnotes.NATS.Set(nil, `{"retention":"interest","description":"x"}`)}, false},
		"another policy":       {catalog.StreamUpdate{Notes: streamnotes.NATS.Set(nil, `{"retention":"limits"}`)}, true},
		"a seal":               {catalog.StreamUpdate{Seal: true}, true},
	} {
		if got := Raises(st, &c.update); got != c.want {
			t.Errorf("%s: %t", what, got)
		}
	}
}

func FuzzParseTTL(f *testing.F) {
	for _, seed := range []string{"", "1", "1h30m", "NEVER", "-1", "10ms", "9223372036854775807"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if ttl, ok := ParseTTL(text); ok && ttl != Never && (ttl < 0 || ttl%time.Second != 0) {
			t.Errorf("%q gives %v", text, ttl)
		}
	})
}
