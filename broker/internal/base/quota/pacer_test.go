package quota

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/internal/auth"
)

// The records are much smaller than what the protocol puts around them. They leave at an even rate all the same.
func TestPacerIsEvenWithSmallRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rate, records, framed = 100, 1000, 120
		var book Book
		book.Set([]auth.Quota{{Who: "ann", Limits: auth.Amounts{auth.ReadRecords: rate}}}, nil, 1)
		p := Pacer{Ctx: t.Context()}
		p.Meter.Store(book.Meter("ann"))
		for range records {
			p.Queued(3)
		}
		for began, all := time.Now(), records*framed; all > 0; {
			all -= p.Next(min(all, 64<<10), all, nil)
			sent, due := float64(records-all/framed), time.Since(began).Seconds()*rate
			if sent < due || sent > due+rate {
				t.Fatalf("after %s, %.0f records have left", time.Since(began), sent)
			}
			if all > rate*framed && !p.Full() {
				t.Fatalf("%d records wait, and the door may queue more", all/framed)
			}
		}
	})
}
