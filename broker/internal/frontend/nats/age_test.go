//go:build sim

package nats_test

import (
	"fmt"
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
)

// A message with a time a year ahead neither ends the TTL of earlier ones, nor stops max_age and the TTL of later ones.
func TestNATSAgesAfterWrongTime(t *testing.T) {
	t.Parallel()
	for config, left := range map[string]int{`"allow_msg_ttl":true`: 2, `"allow_msg_ttl":true,"max_age":1000000000`: 0} {
		t.Run(config, func(t *testing.T) {
			t.Parallel()
			var clock WrongClock
			n := StartNode(t, t.TempDir(), ServeNATS, clock.Use)
			h := holderAt(t, n)
			h.create(n, config)
			publish := func(ttl string) {
				head := "NATS/1.0\r\nNats-TTL: " + ttl + "\r\n\r\n"
				h.Say(fmt.Sprintf("HPUB s.a %s %d %[2]d\r\n%s\r\n", h.Inbox, len(head), head))
				h.Message()
			}
			publish("1h")
			clock.YearAhead(func() {
				publish("1h")
				StopNode(t, n)
			})
			_, h = restart(t, n)
			publish("1s")
			Eventually(t, "only the young messages are left", func() bool {
				var info struct{ State struct{ Messages int } }
				h.Ask("$JS.API.STREAM.INFO.s", "", &info)
				return info.State.Messages == left
			})
		})
	}
}
