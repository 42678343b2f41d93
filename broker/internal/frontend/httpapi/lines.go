package httpapi

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/replica"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/record/recordjson"
	"github.com/tidewire/tidewire/internal/text/prose"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// maxLinesBytes limits a body of JSON Lines. It has room for the largest record in base64.
	maxLinesBytes = 24 << 20
	// chunkBytes is about how many bytes of records are decoded at once.
	chunkBytes = 64 << 10
	// objectBytes is about how many bytes a record or a header needs besides its contents.
	objectBytes = 192
	// ackTimeout is how long a request waits for the next acknowledgement.
	ackTimeout = 30 * time.Second
)

// upload is the state of one request with JSON Lines (records.Publisher).
type upload struct {
	defaults *logv1.Message // the fields from the query, which apply to all lines
	events   bool           // each line is a value, not a record
	trace    []*logv1.Header
	ackTimer *time.Timer // ends the request if no ack arrives within ackTimeout

	chunks     [][]byte     // the records as encoded requests, which need less memory than decoded ones
	lines      []line       // of the records
	published  atomic.Int64 // how many records Recv has returned
	duplicates int
}

// line is a line of the body that has a record.
type line struct {
	number int32 // from 1
	stored bool
}

// lineOutcomes says which lines of a request that has failed are stored, and which may be. Each pair is a first and a
// last line.
type lineOutcomes struct {
	Stored  [][2]int `json:"stored"`
	Unknown [][2]int `json:"unknown"`
}

// publishLines stores a record for each line of the body. It parses all lines first, so a line that is no record leaves
// nothing stored.
func publishLines(x *exchange) error {
	events := x.query.flag("events")
	defaults, err := x.messageFromQuery()
	if err != nil {
		return err
	}
	if events && defaults.Subject == "" {
		return malformed("plain events have no subject of their own: give the parameter subject")
	}
	ctx, cancel := context.WithCancelCause(x.r.Context())
	defer cancel(nil)
	u := &upload{
		defaults: defaults,
		events:   events,
		trace:    x.trace(),
		ackTimer: time.AfterFunc(ackTimeout, func() { cancel(context.DeadlineExceeded) }),
	}
	defer u.ackTimer.Stop()
	err = x.runCall(ctx, logv1.LogService_ProduceStream_FullMethodName, longLived, func(ctx context.Context) error {
		u.ackTimer.Stop() // the body has its own deadline
		from, err := x.body().Lines(maxLinesBytes, errLongBody)
		if err == nil {
			err = u.parse(from, x.held)
		}
		if err != nil {
			return err
		}
		u.ackTimer.Reset(ackTimeout)
		return x.records.PublishBody(ctx, u, x.held.Held())
	})
	if err != nil {
		return u.explain(x.failureOf(err))
	}
	x.answer(http.StatusOK, struct {
		Records    int `json:"records"`
		Duplicates int `json:"duplicates"`
	}{Records: len(u.lines), Duplicates: u.duplicates})
	return nil
}

var errLongBody = &wire.Error{
	Code: wire.CodeTooLarge,
	Message: fmt.Sprintf(
		"the body has more than %s bytes: send the lines in several requests", prose.Count(maxLinesBytes)),
}

var errTooManyIDs = &wire.Error{
	Code:  wire.CodeTooLarge,
	Value: replica.MaxIDs,
	Message: fmt.Sprintf(
		"a partition remembers %s ids, so a request with an id and more records would be stored again if you repeat it: "+
			"send the lines in several requests, each with its own id", prose.Count(replica.MaxIDs)),
}

// parse reads records as `tidewire pub --from-json` or `--events` does. The body has counted their memory.
func (u *upload) parse(from io.Reader, held *memory.Account) (err error) {
	in := bufio.NewReader(transform.NewReader(from, unicode.BOMOverride(transform.Nop)))
	overhead := objectBytes*(1+len(u.defaults.Headers)+len(u.trace)) + len(u.defaults.Id)
	var chunk []byte
	size := 0 // of the records in chunk
	ids := 0  // records with an id
	// The loop condition sees the error of ReadBytes, so the loop ends after the last line, at io.EOF.
	for number := 1; err == nil; number++ {
		var text []byte
		text, err = in.ReadBytes('\n') // from limits the length
		if err != nil && err != io.EOF {
			return err
		}
		if len(bytes.TrimSpace(text)) == 0 {
			continue
		}
		var decoded int64
		if !u.events {
			decoded = int64(objectBytes / 2 * elementsOf(text))
		}
		if err := held.TakeForRequest(decoded); err != nil {
			return err
		}
		m, err := u.parseLine(text, number)
		if err != nil {
			return err
		}
		if m.Id != "" || u.defaults.Id != "" {
			ids++
			if ids > replica.MaxIDs {
				return errTooManyIDs
			}
		}
		request := &logv1.ProduceStreamRequest{Messages: []*logv1.Message{m}}
		// Concatenated protobuf messages decode as one message with all their list elements. So a chunk decodes as one
		// request.
		chunk, err = proto.MarshalOptions{}.MarshalAppend(chunk, request)
		if err != nil {
			return malformed("line %s: %v", prose.Count(number), err)
		}
		held.Add(-decoded)
		u.lines = append(u.lines, line{number: int32(number)})
		size += overhead + len(text)
		if size >= chunkBytes {
			u.chunks = append(u.chunks, bytes.Clone(chunk))
			chunk = chunk[:0]
			size = 0
		}
	}
	u.chunks = append(u.chunks, chunk)
	return nil
}

// elementsOf returns about how many values a line of JSON has.
func elementsOf(text []byte) (count int) {
	quoted := false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case !quoted && (c == '{' || c == ','):
			count++
		}
	}
	return count
}

// parseLine parses one line. The record lacks the fields from the query, which Recv adds.
func (u *upload) parseLine(text []byte, number int) (*logv1.Message, error) {
	given := u.defaults
	parse := recordjson.Parse
	if u.events {
		parse = recordjson.ParseEvent
	}
	var m client.Message
	if err := parse(text, &client.Message{Subject: given.Subject}, &m); err != nil {
		f := refusal(http.StatusBadRequest, wire.CodeMalformed, fmt.Sprintf("line %s %v", prose.Count(number), err))
		f.Line = number
		switch {
		case number == 1 && bytes.Contains(text, []byte("}{")):
			f.Message += "; curl -d @FILE drops the line ends, and --data-binary @FILE keeps them"
		case recordjson.MayBeEvent(err):
			f.Message += "; if the lines are plain events, give the parameters events=true and subject"
		}
		return nil, f
	}
	out := &logv1.Message{Subject: m.Subject, Key: m.Key, Value: m.Value, Id: m.ID}
	if given.Subject != "" {
		out.Subject = "" // Recv sets the subject, so the chunks need not repeat it
	}
	if !m.Time.IsZero() {
		out.Time = timestamppb.New(m.Time)
	}
	for _, h := range m.Headers {
		out.Headers = append(out.Headers, &logv1.Header{Name: h.Name, Value: h.Value})
	}
	return out, nil
}

// Recv implements records.Publisher.
func (u *upload) Recv() (*logv1.ProduceStreamRequest, error) {
	if len(u.chunks) == 0 {
		return nil, io.EOF
	}
	r := new(logv1.ProduceStreamRequest)
	given := u.defaults
	if err := proto.Unmarshal(u.chunks[0], r); err != nil {
		return nil, err
	}
	u.chunks[0] = nil
	u.chunks = u.chunks[1:]
	for _, m := range r.Messages {
		m.Subject = cmp.Or(given.Subject, m.Subject)
		m.Ttl = given.Ttl
		m.Delay = given.Delay
		m.Headers = withTrace(append(m.Headers, given.Headers...), u.trace)
		if len(given.Key) > 0 {
			m.Key = given.Key
		}
		i := u.published.Add(1) - 1
		if given.Id != "" && m.Id == "" {
			m.Id = given.Id + "-" + strconv.Itoa(int(u.lines[i].number))
		}
	}
	return r, nil
}

// Send implements records.Publisher.
func (u *upload) Send(r *logv1.ProduceStreamResponse) error {
	u.ackTimer.Reset(ackTimeout)
	for _, a := range r.Acks {
		u.lines[a.Message].stored = true
		if a.Duplicate {
			u.duplicates++
		}
	}
	return nil
}

// explain adds to a failure which lines are stored, and which may be. The call must have ended.
func (u *upload) explain(f *failure) *failure {
	failed, err := strconv.Atoi(f.details["message"])
	allKnown := err == nil && !f.is(wire.CodeUnknownOutcome) // a record was refused, and Publish has waited for all others
	if err == nil {
		f.Line = int(u.lines[failed].number)
		f.Message = fmt.Sprintf("line %s: %s", prose.Count(f.Line), f.Message)
	}
	f.Lines = &lineOutcomes{Stored: [][2]int{}, Unknown: [][2]int{}}
	before := 0 // the line of the record before
	add := func(ranges *[][2]int, number int) {
		if n := len(*ranges); n > 0 && (*ranges)[n-1][1] == before {
			(*ranges)[n-1][1] = number
		} else {
			*ranges = append(*ranges, [2]int{number, number})
		}
	}
	for i := range u.published.Load() {
		if l := &u.lines[i]; l.stored {
			add(&f.Lines.Stored, int(l.number))
		} else if !allKnown {
			add(&f.Lines.Unknown, int(l.number))
		}
		before = int(u.lines[i].number)
	}
	return f
}
