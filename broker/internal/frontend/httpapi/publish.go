package httpapi

import (
	"net/http"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// ack says where a record is stored. Its fields are those of `tidewire pub --json`.
type ack struct {
	Stream    string `json:"stream"`
	Partition uint32 `json:"partition"`
	Offset    uint64 `json:"offset"`
	Epoch     uint64 `json:"epoch"`
	Quorum    uint32 `json:"quorum"`
	Voters    uint32 `json:"voters"`
	Duplicate bool   `json:"duplicate,omitempty"`
}

// publish stores the body as one record.
func publish(x *exchange) error {
	m, err := x.messageFromQuery()
	if err != nil {
		return err
	}
	m.Subject = x.path[0]
	m.Headers = withTrace(m.Headers, x.trace())
	m.Value, err = x.value(logv1.LogService_Produce_FullMethodName, m.Subject)
	if err != nil {
		return err
	}
	got, err := writeCall(x, logv1.LogService_Produce_FullMethodName, x.records.Produce, &logv1.ProduceRequest{Message: m})
	if err != nil {
		return err
	}
	a := got.Ack
	x.answer(http.StatusOK, ack{
		Stream:    a.Stream,
		Partition: a.Partition,
		Offset:    a.Offset,
		Epoch:     a.Epoch,
		Quorum:    a.Quorum,
		Voters:    a.Voters,
		Duplicate: a.Duplicate,
	})
	return nil
}

// messageFromQuery returns a message with the fields that the query sets.
func (x *exchange) messageFromQuery() (*logv1.Message, error) {
	q := &x.query
	m := &logv1.Message{
		Subject: q.text("subject"),
		Key:     []byte(q.Get("key")),
		Id:      q.text("id"),
		Ttl:     q.duration("ttl"),
		Delay:   q.duration("delay"),
	}
	for _, h := range q.Values["header"] {
		name, value, ok := strings.Cut(h, "=")
		if !ok || name == "" || !utf8.ValidString(name) {
			q.refuse("header", strconv.Quote(h)+" is not NAME=VALUE, with a name in UTF-8")
		}
		m.Headers = append(m.Headers, &logv1.Header{Name: name, Value: []byte(value)})
	}
	return m, q.err
}

// trace returns the W3C trace context of the request, as headers of a record.
func (x *exchange) trace() (headers []*logv1.Header) {
	for _, name := range []string{"traceparent", "tracestate"} {
		value := strings.Join(x.r.Header.Values(name), ",")
		if value == "" {
			break // a state without a parent means nothing
		}
		headers = append(headers, &logv1.Header{Name: name, Value: []byte(value)})
	}
	return headers
}

// withTrace adds a trace context to the headers of a record, unless the record has its own.
func withTrace(headers, trace []*logv1.Header) []*logv1.Header {
	if slices.ContainsFunc(headers, func(h *logv1.Header) bool { return strings.EqualFold(h.Name, "traceparent") }) {
		return headers
	}
	return append(headers, trace...)
}
