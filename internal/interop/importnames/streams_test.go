package importnames

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

// Stored streams have these names, so they never change.
func TestStreamName(t *testing.T) {
	for name, want := range map[string]string{
		"orders": "orders", "a.b": "a.b", "a/b": "a/b", "a b": "a b", "a*": "a*", "a\x1b[2J": "a\x1b[2J", "": "",
		"shop:events":            "shop_events.689e1306ca7e23ef",
		"shop=events":            "shop_events.f5e0d7f1fb40d135",
		strings.Repeat("a", 255): strings.Repeat("a", 100) + ".b0f3323e7a3cad8a",
		strings.Repeat("a", 256): strings.Repeat("a", 256),
	} {
		if got := StreamName(name); got != want {
			t.Errorf("%q becomes %q, want %q", name, got, want)
		}
	}
}

func FuzzStreamName(f *testing.F) {
	for _, name := range []string{"orders", "shop:events", `<a&"b'`, "订单\u202e\U000e0001", strings.Repeat("é", 127)} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		if ValidNATSName(name) != nil {
			return
		}
		stream := StreamName(name)
		settings, _ := json.Marshal(map[string]string{"name": name, "storage": "file"})
		if err := wire.ValidStreamName(stream); err != nil {
			t.Error(err)
		}
		if back := NATSName(stream, string(settings)); back != name {
			t.Errorf("%q comes back as %q", name, back)
		}
		if restored := stream + ".copy"; NATSName(restored, string(settings)) != restored {
			t.Errorf("a copy of %q has its name", name)
		}
	})
}
