package client

import (
	"testing"

	"github.com/tidewire/tidewire/internal/network/link"
)

// Each new session of a subscription cuts the shares of the others, which then grow again.
func TestAWindowThatGrowsAgainReservesNoMore(t *testing.T) {
	cn := &conn{credit: defaultWindow}
	cn.welcome.CreditLimit = 128 << 20
	b := &readSession{s: &Subscription{room: roomFor(t.Context(), false)}, cn: cn, reserved: defaultWindow}
	for range 3 {
		b.granted = defaultWindow / 2
		for range 5 {
			b.widenLocked()
		}
		if b.granted != link.MaxWindow || b.reserved != b.granted || cn.credit != b.granted {
			t.Fatalf("granted %d, reserved %d, on the connection %d; want %d", b.granted, b.reserved, cn.credit, link.MaxWindow)
		}
	}
}
