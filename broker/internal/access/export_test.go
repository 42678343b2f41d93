package access

const AuditOK = auditOK
const AuditQueue = auditQueue

var ErrNoRules = errNoRules
var ErrNobody = errNobody

// Stuck returns an audit log like a whose entries nobody writes.
func (a *Audit) Stuck() *Audit {
	return &Audit{entries: make(chan AuditEntry, auditQueue), refusals: a.refusals}
}
