// Package errorinfo has the fields of an error in the forms of gRPC and JSON, which use the same names.
package errorinfo

import (
	"cmp"
	"maps"
	"strconv"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/proto/wire"
)

// Fields is a part of the JSON errors of HTTP and of the command line.
type Fields struct {
	Stream    string  `json:"stream,omitempty" doc:"stream that the error concerns"`
	Partition *uint32 `json:"partition,omitempty" doc:"its partition"`
	Subject   string  `json:"subject,omitempty" doc:"subject or filter that the error concerns"`
	Consumer  string  `json:"consumer,omitempty" doc:"consumer that the error concerns"`
	Detail    string  `json:"detail,omitempty" doc:"the cause as a code, such as STARTING or DISK_FULL"`
	Transient *bool   `json:"transient,omitempty" doc:"whether the cause passes by itself, so that a retry helps; missing if not known"`
}

// JSON returns the fields of an error.
func JSON(a wire.About, transient bool) Fields {
	f := Fields{Stream: a.Stream, Subject: a.Subject, Consumer: a.Consumer, Detail: string(a.Detail), Transient: &transient}
	if a.HasPartition {
		f.Partition = &a.Partition
	}
	return f
}

// Metadata returns the fields of an error for an ErrorInfo.
func Metadata(e *wire.Error) map[string]string {
	m := map[string]string{
		"stream":    e.Stream,
		"subject":   strings.ToValidUTF8(e.Subject, "?"),
		"consumer":  strings.ToValidUTF8(e.Consumer, "?"),
		"detail":    string(e.Detail),
		"transient": strconv.FormatBool(e.Transient()),
	}
	if e.HasPartition {
		m["partition"] = strconv.FormatUint(uint64(e.Partition), 10)
	}
	if e.Value != 0 {
		m["limit"] = strconv.FormatUint(e.Value, 10)
	}
	maps.DeleteFunc(m, func(_, value string) bool { return value == "" })
	return m
}

// Status is what a gRPC error says.
type Status struct {
	wire.Error // its Code is 0 if the native protocol has none for the Reason

	Reason, ID string // empty for an error of gRPC itself
	Field      string // of the request, if one is wrong
	What, Todo string // the message without the name of that field, in two parts
	Address    string // of the admin API, if it is elsewhere
}

// Decode returns what a gRPC error says. err may be nil, or any other error.
func Decode(err error) *Status {
	st := status.Convert(err)
	s := new(Status)
	var m map[string]string
	for _, detail := range st.Details() {
		switch d := detail.(type) {
		case *errdetails.ErrorInfo:
			s.Reason = d.Reason
			s.Address = d.Metadata["address"]
			m = d.Metadata
		case *errdetails.RetryInfo:
			s.Bits = wire.ErrorRetriable
			s.RetryAfter = d.RetryDelay.AsDuration()
		case *errdetails.BadRequest:
			for _, v := range d.FieldViolations {
				s.Field = v.Field
			}
		}
	}
	s.Message = st.Message()
	s.ID = m["id"]
	s.What = cmp.Or(m["what"], st.Message())
	s.Todo = m["do"]
	s.Code, _ = wire.CodeNamed(s.Reason)
	s.Value, _ = strconv.ParseUint(m["limit"], 10, 64) // most errors have none
	partition, none := strconv.ParseUint(m["partition"], 10, 32)
	s.About = wire.About{
		Stream:       m["stream"],
		Partition:    uint32(partition),
		HasPartition: none == nil,
		Subject:      m["subject"],
		Consumer:     m["consumer"],
		Detail:       wire.Detail(m["detail"]),
	}
	return s
}
