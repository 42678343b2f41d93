package jsapi

import (
	"bytes"
	"strconv"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/internal/interop/importnames"
)

// Header says what a node does with a header of NATS. If both fields are empty, it serves the header: it obeys it, or
// sets it in its own messages.
type Header struct {
	// Refusal is for a message to a stream whose publisher relies on a feature that Tidewire lacks.
	Refusal *Error
	// Ignored says why the result is right if the node passes the header on like one of the application.
	Ignored string
}

// LevelHeader has the lowest API level that a request needs.
const LevelHeader = "Nats-Required-Api-Level"

// Headers has each header of the NATS server that Version names.
var Headers = map[string]Header{
	// Clients set these.
	protocol.IDHeader:              {},
	protocol.ExpectedStream:        {},
	protocol.ExpectedLast:          {},
	protocol.ExpectedLastID:        {},
	protocol.ExpectedSubjectLast:   {},
	protocol.ExpectedSubjectOfLast: {},
	protocol.TraceDest:             {},
	protocol.TraceOnly:             {},
	streamrules.RollupHeader:       {},
	streamrules.TTLHeader:          {},
	LevelHeader:                    {},
	"Nats-Batch-Id":                {},
	"Nats-Batch-Sequence":          {},
	protocol.BatchCommit:           {},

	// The node sets these.
	"Nats-Stream":           {},
	"Nats-Subject":          {},
	"Nats-Sequence":         {},
	"Nats-Time-Stamp":       {},
	"Nats-Msg-Size":         {},
	"Nats-Marker-Reason":    {},
	"Nats-Pending-Messages": {},
	"Nats-Pending-Bytes":    {},
	"Nats-Last-Consumer":    {},
	"Nats-Last-Stream":      {},
	"Nats-Consumer-Stalled": {},

	"Nats-Incr": {Refusal: &Error{
		Code:        400,
		Number:      10168,
		Description: "message counters is disabled: Tidewire has none",
	}},
	"Nats-Schedule": {Refusal: &Error{
		Code:        400,
		Number:      10188,
		Description: "message schedules is disabled: Tidewire has none",
	}},

	"Nats-Counter-Sources":      {Ignored: "a server sets it in counters, which are refused"},
	"Nats-Schedule-TTL":         {Ignored: "it has an effect only with Nats-Schedule"},
	"Nats-Schedule-Target":      {Ignored: "it has an effect only with Nats-Schedule"},
	"Nats-Schedule-Next":        {Ignored: "it ends a schedule, and none exists"},
	"Nats-Scheduler":            {Ignored: "it names a schedule, and none exists"},
	"Nats-Stream-Source":        {Ignored: "a server sets it for sources, which are refused"},
	"Nats-Last-Sequence":        {Ignored: "a server sets it in its answers to gets of several messages, and for republishing"},
	"Nats-Num-Pending":          {Ignored: "a server sets it in its answers to gets of several messages"},
	"Nats-UpTo-Sequence":        {Ignored: "a server sets it in its answers to gets of several messages"},
	"Nats-Pin-Id":               {Ignored: "a server sets it for priority groups, which are refused"},
	"Nats-Request-Info":         {Ignored: "a server sets it between accounts, and there are none"},
	"Nats-Trace-Origin-Account": {Ignored: "a server sets it between accounts, and there are none"},
	"Nats-Trace-Hop":            {Ignored: "a server sets it for other servers, and only the publisher's node reports a trace"},
	"Nats-Server-Xkey":          {Ignored: "a server sets it in auth callouts, and there are none"},
	"Nats-No-Masking":           {Ignored: "it belongs to the handshake of WebSocket, which is not served"},
	"Nats-Response-Type":        {Ignored: "a NATS server does not use it either"},
}

// RefusesHeader reports whether an error is the Refusal of a header.
func RefusesHeader(e *Error) bool {
	for _, h := range Headers {
		if h.Refusal == e {
			return true
		}
	}
	return false
}

// knownLevel is the highest API level that a request may require. The node serves or refuses such a request field by
// field. It is above Level, which promises features, because the nats command requires a higher level even for settings
// that Tidewire supports.
const knownLevel = 5

// CheckLevel returns an error if the headers of a request ask for an API level that the node does not know.
func CheckLevel(head []byte) *Error {
	if !bytes.Contains(head, []byte(LevelHeader)) {
		return nil
	}
	value, _ := protocol.HeaderOf(importnames.NATSHeaders(head), LevelHeader)
	if level, err := strconv.Atoi(value); value == "" || (err == nil && level <= knownLevel) {
		return nil
	}
	return Refuse(412, 10185,
		"JetStream minimum api level required: the request needs %.20q, and Tidewire has level %d", value, Level)
}
