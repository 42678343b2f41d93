package access

import (
	"go.uber.org/zap"
	"golang.org/x/time/rate"
)

const AuditOK = auditOK
const AuditQueue = auditQueue

var ErrNoRules = errNoRules
var ErrNobody = errAnonymous

// StuckAudit returns an audit log whose entries nobody writes.
func StuckAudit(log *zap.Logger) *Audit {
	return &Audit{log: log, entries: make(chan AuditEntry, auditQueue), refusals: rate.NewLimiter(refusalRate, refusalBurst)}
}
