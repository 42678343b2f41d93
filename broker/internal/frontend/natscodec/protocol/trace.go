package protocol

import (
	"bytes"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/interop/importnames"
)

const (
	// TraceDest is the header with the subject that gets the trace of a message.
	TraceDest = "Nats-Trace-Dest"
	// TraceOnly is the header that makes a traced message a dry run.
	TraceOnly = "Nats-Trace-Only"
	// TraceDisabled replaces the value of TraceDest in a stored message, so that a copy is not traced again.
	TraceDisabled = "trace disabled"
)

// TraceOf reads the headers of a message. dest is empty if they name no valid subject for a trace.
func TraceOf(head []byte) (dest string, dryRun bool) {
	if !bytes.Contains(head, []byte(TraceDest)) {
		return "", false
	}
	headers := importnames.NATSHeaders(head)
	dest, traced := HeaderOf(headers, TraceDest)
	if !traced || dest == TraceDisabled {
		return "", false
	}
	if !Literal(dest) || strings.ContainsAny(dest, " \t\r\n") || len(dest) > MaxLine/2 {
		dest = ""
	}
	only, _ := HeaderOf(headers, TraceOnly)
	return dest, slices.Contains([]string{"1", "true", "on"}, strings.ToLower(only))
}

// Trace says where a message goes.
type Trace struct {
	Server  TraceServer `json:"server"`
	Request struct {
		Size int `json:"msgsize"`
	} `json:"request"`
	Events []TraceEvent `json:"events"`
}

// TraceServer is the node that reports a Trace.
type TraceServer struct {
	Name    string    `json:"name"`
	ID      string    `json:"id"`
	Cluster string    `json:"cluster,omitempty"`
	Version string    `json:"ver"`
	Time    time.Time `json:"time"`
}

// TraceEvent is one step of a message.
type TraceEvent struct {
	Type  string    `json:"type"` // "in" from the publisher, "js" to a stream, or "eg" to a subscriber
	Time  time.Time `json:"ts"`
	Error string    `json:"error,omitempty"`

	Kind      int    `json:"kind"` // of the connection: 0 for a client, 1 for another node
	Conn      uint64 `json:"cid,omitempty"`
	Name      string `json:"name,omitempty"`
	Published string `json:"subj,omitempty"`
	Filter    string `json:"sub,omitempty"`
	Queue     string `json:"queue,omitempty"`

	Stream string `json:"stream,omitempty"`
	Stored string `json:"subject,omitempty"`
}
