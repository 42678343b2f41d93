package httpapi

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/memory"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/plaintext"
	"github.com/tidewire/tidewire/internal/prose"
	"github.com/tidewire/tidewire/internal/recordjson"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// mostLinesBytes limits a body of JSON Lines. It has room for the longest line.
	mostLinesBytes = 16 << 20
	// chunkBytes is about how many bytes of records go into one request of ProduceStream.
	chunkBytes = 64 << 10
	// objectBytes is about what a record or a header needs besides its contents.
	objectBytes = 192
	// ackTime is how long a request waits for the next acknowledgement.
	ackTime = 30 * time.Second
)

// line is a line of the body that has a record.
type line struct {
	number  int // from 1
	message *logv1.Message
	stored  bool
}

// upload is the state of one request with JSON Lines.
type upload struct {
	lines      []line
	handed     atomic.Int64 // so many of them have gone to LogService
	duplicates int
}

// fate says which lines of a request that has failed are stored, and which may be. Each pair is a first and a last line.
type fate struct {
	Stored  [][2]int `json:"stored"`
	Unknown [][2]int `json:"unknown"`
}

// publishLines stores a record for each line of the body. It parses all lines first, so a line that is no record leaves nothing stored.
func publishLines(x *exchange) error {
	given, err := x.given()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(x.ctx)
	defer cancel(nil)
	late := time.AfterFunc(bodyTime+ackTime, func() { cancel(context.DeadlineExceeded) })
	defer late.Stop()
	u := new(upload)
	read := func(context.Context) error { // only for a client that the node has accepted
		late.Stop() // the body has its own deadline
		from, err := x.body(mostLinesBytes, "send the lines in several requests")
		if err == nil {
			u.lines, err = parseLines(from, given, x.trace(), x.held)
		}
		late.Reset(ackTime)
		return err
	}
	err = x.log.Stream(ctx, logv1.LogService_ProduceStream_FullMethodName, read, u.next, func(answer proto.Message) error {
		late.Reset(ackTime)
		for _, a := range answer.(*logv1.ProduceStreamResponse).Acks {
			u.lines[a.Message].stored = true
			if a.Duplicate {
				u.duplicates++
			}
		}
		return nil
	})
	if err != nil {
		return u.explain(x.failureOf(err))
	}
	x.answer(http.StatusOK, struct {
		Records    int `json:"records"`
		Duplicates int `json:"duplicates"`
	}{len(u.lines), u.duplicates})
	return nil
}

// parseLines reads records as `tidewire pub --from-json` does. given says what applies to all of them.
func parseLines(from io.Reader, given *logv1.Message, trace []*logv1.Header, held *memory.Account) (lines []line, err error) {
	in := bufio.NewReader(plaintext.NewUTF8Reader(from))
	for number := 1; err == nil; number++ {
		var text []byte
		if text, err = in.ReadBytes('\n'); errors.Is(err, plaintext.ErrUTF16) { // from limits the length
			return nil, malformed("the body cannot be read: %v", err)
		} else if err != nil && err != io.EOF {
			return nil, err
		}
		if len(bytes.TrimSpace(text)) == 0 {
			continue
		}
		objects := bytes.Count(text, []byte("{")) + bytes.Count(text, []byte(",")) // at most
		if err := held.Take(int64(objectBytes / 2 * objects)); err != nil {
			return nil, err
		}
		m, err := parseLine(text, number, given)
		if err != nil {
			return nil, err
		}
		m.Headers = withTrace(m.Headers, trace)
		held.Add(-int64(objectBytes / 2 * objects))
		if err := held.Take(int64(objectBytes*(1+len(m.Headers)) + len(m.Id))); err != nil {
			return nil, err
		}
		lines = append(lines, line{number: number, message: m})
	}
	return lines, nil
}

func parseLine(text []byte, number int, given *logv1.Message) (*logv1.Message, error) {
	var m client.Message
	if err := recordjson.Parse(text, &client.Message{Subject: given.Subject, Key: given.Key}, &m); err != nil {
		f := refusal(http.StatusBadRequest, wire.CodeMalformed, fmt.Sprintf("line %s %v", prose.Count(number), err))
		switch f.Line = number; {
		case number == 1 && bytes.Contains(text, []byte("}{")):
			f.Message += "; curl -d @FILE drops the line ends, and --data-binary @FILE keeps them"
		case bytes.IndexByte(text, 0) >= 0:
			f.Message += "; it has zero bytes, like UTF-16 without a byte-order mark: save it as UTF-8"
		}
		return nil, f
	}
	out := &logv1.Message{Subject: m.Subject, Key: m.Key, Value: m.Value, Ttl: given.Ttl, Delay: given.Delay}
	if given.Id != "" {
		out.Id = given.Id + "-" + strconv.Itoa(number)
	}
	if !m.Time.IsZero() {
		out.Time = timestamppb.New(m.Time)
	}
	for _, h := range m.Headers {
		out.Headers = append(out.Headers, &logv1.Header{Name: h.Name, Value: h.Value})
	}
	out.Headers = append(out.Headers, given.Headers...)
	return out, nil
}

// next returns the next request for ProduceStream, or io.EOF.
func (u *upload) next() (proto.Message, error) {
	r := new(logv1.ProduceStreamRequest)
	for i, size := int(u.handed.Load()), 0; i < len(u.lines) && size < chunkBytes; i++ {
		r.Messages = append(r.Messages, u.lines[i].message)
		size += objectBytes + proto.Size(u.lines[i].message)
	}
	if len(r.Messages) == 0 {
		return nil, io.EOF
	}
	u.handed.Add(int64(len(r.Messages)))
	return r, nil
}

// explain adds to a failure what has become of the lines. The call has ended.
func (u *upload) explain(f *failure) *failure {
	failed, err := strconv.Atoi(f.details["message"])
	answered := err == nil && !f.is(wire.CodeUnknownOutcome) // a record was refused, and ProduceStream has waited for all others
	if err == nil {
		f.Line = u.lines[failed].number
		f.Message = fmt.Sprintf("line %s: %s", prose.Count(f.Line), f.Message)
	}
	f.Lines = &fate{Stored: [][2]int{}, Unknown: [][2]int{}}
	before := 0 // the line of the record before
	add := func(ranges *[][2]int, number int) {
		if n := len(*ranges); n > 0 && (*ranges)[n-1][1] == before {
			(*ranges)[n-1][1] = number
		} else {
			*ranges = append(*ranges, [2]int{number, number})
		}
	}
	for i := range u.handed.Load() {
		if l := &u.lines[i]; l.stored {
			add(&f.Lines.Stored, l.number)
		} else if !answered {
			add(&f.Lines.Unknown, l.number)
		}
		before = u.lines[i].number
	}
	return f
}
