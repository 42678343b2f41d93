// Package clienterror converts the errors of the Go client inside a node, for the front ends that pass them on.
package clienterror

import (
	"cmp"
	"errors"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// ToWire returns the error for the front end's own client; nil if err has no code.
func ToWire(err error) *wire.Error {
	e, ok := errors.AsType[*client.Error](err)
	if !ok {
		return nil
	}
	we := &wire.Error{Code: e.Code, RetryAfter: e.RetryAfter, Value: e.Value, Message: e.Message, About: e.About}
	if e.Retriable {
		we.Bits = wire.ErrorRetriable
	}
	if we.Message == "" {
		we.Message = cmp.Or(e.Err, err).Error()
	}
	// A publish can get no answer, and then be refused when the Go client tries it again. The other protocols carry only
	// one code, which must be that of the unknown outcome. After a refusal, an application would publish the record
	// again, and so might store it twice.
	if e.Code != wire.CodeUnknownOutcome && errors.Is(err, client.ErrUnknownOutcome) {
		return &wire.Error{
			Code:  wire.CodeUnknownOutcome,
			About: e.About,
			Message: "the record may or may not be stored: one attempt got no answer, and the next was refused: " +
				we.Message,
		}
	}
	return we
}
