package httpapi

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/httprules"
	"github.com/tidewire/tidewire/internal/auth"
)

// answerCopies is how many copies of a record's bytes the node holds while it answers: the record, and its JSON with
// base64.
const answerCopies = 3

// value returns the body as the value of a record with this subject, for a call of method. It reads nothing from an
// unknown sender, or of a large body that the stream would refuse.
func (x *exchange) value(method, subject string) ([]byte, error) {
	began := time.Now()
	c := x.from
	c.Method = method
	const rateLimited = true
	if err := x.gate.Authenticate(x.r.Context(), c, rateLimited); err != nil {
		return nil, x.finish(method, began, err)
	}
	body := x.body()
	caller := func() (*auth.Identity, error) { return x.gate.Identify(x.r.Context(), &c) }
	limit := x.records.RecordLimit(x.r.Context(), caller, subject, body.Size)
	value, err := body.Value(limit)
	if err == httprules.ErrOverLimit {
		err = x.runCall(x.r.Context(), method, shortLived, func(ctx context.Context) error {
			return x.records.CheckSize(ctx, subject, limit, max(int(body.Size), limit.Bytes()+1))
		})
	}
	return value, err
}
