package keycopy

import (
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// feed reads partitions that "|" separates. Each word has one offset: "." for a gap, or KEY, or KEY:HEADER=VALUE.
func feed(t *testing.T, text string, take func(int, []wire.Run, uint64, uint64) error) {
	for partition, words := range strings.Split(text, "|") {
		var runs []wire.Run
		all := strings.Fields(words)
		for offset, word := range all {
			if word == "." {
				continue
			}
			key, header, _ := strings.Cut(word, ":")
			subject, headers := "users", []wire.Header(nil)
			if strings.HasPrefix(key, "$") {
				subject, key = key, ""
			}
			if name, value, _ := strings.Cut(header, "="); name != "" {
				headers = []wire.Header{{Name: []byte(name), Value: []byte(value)}}
			}
			var b wire.Builder
			b.Reset(nil, wire.MaxBatch)
			if err := b.Append(subject, []byte(key), nil, headers, 1); err != nil {
				t.Fatal(err)
			}
			runs = append(runs, wire.Run{Base: uint64(offset), Time: uint64(offset + 1), Batches: b.Finish(0, false)})
		}
		if err := take(partition, runs, 0, uint64(len(all))); err != nil {
			t.Fatal(err)
		}
	}
}

func TestCheck(t *testing.T) {
	for _, c := range []struct{ name, copied, source, want string }{
		{"missed tombstone", "a b .", ". b .", "a"},
		{"tombstone at another replica", "a . b", "a a:Tidewire-Deleted b", "a"},
		{"missed in another partition", "a | .", ". | .", "a"},
		{"erased after it was copied", ". a b", ". . b", ""},
		{"copied tombstone", "a a:Tidewire-Deleted .", ". . .", ""},
		{"copied in another partition", "a . | . a:Tidewire-Deleted", ". . | . .", ""},
		{"tombstone still to come", "a .", ". . a:Tidewire-Deleted", ""},
		{"value still to come", "a .", ". . a", ""},
		{"expired", "a:Tidewire-TTL=5 $KV.b.k:Nats-TTL=5 .", ". . .", ""},
		{"NATS", "$KV.b.k $KV.b.l:KV-Operation=DEL $other .", ". . . .", "$KV.b.k"},
	} {
		check := New(strings.Count(c.copied, "|")+1, 0)
		feed(t, c.copied, check.Copied)
		check.Suspect()
		feed(t, c.source, check.Confirm)
		got := ""
		for _, key := range check.Unconfirmed(time.Now()) {
			got += key.Name
		}
		if got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}
