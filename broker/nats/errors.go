package nats

import (
	"errors"
	"fmt"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/proto/wire"
)

// errorOf returns how clients learn of an error. number is for errors that have none of their own. native returns how native clients learn of it.
func errorOf(err error, number int, native func(error) *wire.Error) *apiError {
	if own, ok := errors.AsType[*apiError](err); ok {
		return own
	}
	we, ok := errors.AsType[*wire.Error](err)
	if e, is := errors.AsType[*client.Error](err); is {
		we, ok = &wire.Error{Code: e.Code, Message: e.Message}, true
		if we.Message == "" {
			we.Message = err.Error()
		}
	}
	if !ok {
		we = native(err)
	}
	known := map[wire.Code]apiError{
		wire.CodeUnknownStream:  {404, 10059, "stream not found"},
		wire.CodeSubjectOverlap: {400, 10065, "subjects overlap with an existing stream: " + we.Message},
		wire.CodeStreamExists:   {400, 10058, "stream name already in use with a different configuration"},
	}
	if e, ok := known[we.Code]; ok {
		return &e
	}
	if number == 0 {
		number = 10003
	}
	code := 400
	switch we.Code {
	case wire.CodeOverloaded, wire.CodeNotLeader, wire.CodeShutdown, wire.CodeUnknownOutcome:
		code = 503
	case wire.CodeInternal:
		code = 500
	}
	if number == 10077 { // a message could not be stored, for example because the disk is almost full
		code = 503
	}
	return &apiError{code, number, fmt.Sprintf("%s (%s)", we.Message, explain.Wire(uint16(we.Code)))}
}
