//go:build sim

package nats_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
)

func TestNATSDeleteMarkerTakesOlderValuesAlong(t *testing.T) {
	n := StartNode(t, t.TempDir(), ServeNATS)
	h := holderAt(t, n)
	st := h.create(n, `"max_msgs_per_subject":5,"allow_msg_ttl":true`)
	for i, ttl := range []string{"", "Nats-TTL: 2s\r\n"} {
		h.do(fmt.Sprint("s.", i), "deleted")
		head := "NATS/1.0\r\nKV-Operation: DEL\r\n" + ttl + "\r\n"
		h.Say(fmt.Sprintf("HPUB s.%d %s %d %[3]d\r\n%s\r\n", i, h.Inbox, len(head), head))
		h.Message()
	}
	h.do("s.0", "newer")
	h.do("$JS.API.STREAM.MSG.DELETE.s", `{"seq":2}`)
	h.holds(3)
	time.Sleep(5 * time.Second)
	n, h = restart(t, n)
	h.holds(1)
	if got := FetchAll(t, n, st); !slices.Equal(got, []string{"newer"}) {
		t.Errorf("a reader gets %q", got)
	}
}
