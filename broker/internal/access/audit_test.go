package access

import (
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"golang.org/x/time/rate"

	"github.com/tidewire/tidewire/internal/auth"
)

// Refusals never wait for the audit log, and a flood of them leaves room for acts. An act waits for a while, and is never lost in silence.
func TestAuditThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		core, logged := observer.New(zap.ErrorLevel)
		a := &Audit{ // nobody writes its entries
			log:      zap.New(core),
			entries:  make(chan AuditEntry, AuditQueue),
			refusals: rate.NewLimiter(refusalRate, refusalBurst),
		}
		began := time.Now()
		id := &auth.Identity{Name: "ann"}
		for range 2 * AuditQueue {
			a.Refused(id, auth.Publish, "orders", errAnonymous)
		}
		flood := a.Dropped.Load()
		for range AuditQueue / 2 {
			a.Acted(id, "DeleteStream", "orders", "", nil)
		}
		if flood < AuditQueue || a.Dropped.Load() != flood || time.Since(began) != 0 {
			t.Errorf("%d refusals and %d acts have no line, after %s", flood, a.Dropped.Load()-flood, time.Since(began))
		}
		for a.Dropped.Load() == flood {
			a.Acted(id, "DeleteStream", "orders", "", nil)
		}
		if logged.FilterField(zap.String("resource", "orders")).Len() != 1 {
			t.Errorf("the log says %v", logged.All())
		}
	})
}
