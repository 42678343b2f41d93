// Package recordjson writes and reads a record as one line of JSON. The command line and the HTTP door share this format.
package recordjson

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// TimeLayout is how Tidewire prints times.
const TimeLayout = "2006-01-02T15:04:05.000Z07:00"

// Append writes r as one JSON object and a newline:
//
//	{"stream":"orders","subject":"orders.new","partition":0,"offset":41,"epoch":1,"time":"…",
//	 "key":"k","headers":[{"name":"n","value":"v"}],"value":"hello","encoding":"utf8"}
//
// key and headers stand there if there are any. encoding is that of value: utf8 for a string as it is,
// base64 for bytes that are no UTF-8. Keys and header values that are no UTF-8 stand as key_base64 and value_base64.
func Append(dst []byte, r *client.Record) []byte {
	if r.HeaderCount() == 0 {
		return AppendWith(dst, r, r.Time(), nil)
	}
	return AppendWith(dst, r, r.Time(), r.Headers())
}

// AppendWith does what Append does, but takes the time and the headers apart from r. headers is nil if there are none.
func AppendWith(dst []byte, r *client.Record, at time.Time, headers iter.Seq2[string, []byte]) []byte {
	dst = append(dst, `{"stream":`...)
	dst = AppendString(dst, r.Stream)
	dst = append(dst, `,"subject":`...)
	dst = AppendString(dst, r.Subject)
	dst = append(dst, `,"partition":`...)
	dst = strconv.AppendUint(dst, uint64(r.Partition), 10)
	dst = append(dst, `,"offset":`...)
	dst = strconv.AppendUint(dst, r.Offset, 10)
	dst = append(dst, `,"epoch":`...)
	dst = strconv.AppendUint(dst, r.Epoch, 10)
	dst = append(dst, `,"time":"`...)
	dst = at.UTC().AppendFormat(dst, TimeLayout)
	dst = append(dst, '"')
	if len(r.Key) > 0 {
		dst = appendMember(append(dst, ','), "key", r.Key)
	}
	if headers != nil {
		dst = appendHeaders(dst, headers)
	}
	dst = append(dst, `,"value":`...)
	if utf8.Valid(r.Value) {
		dst = append(AppendString(dst, r.Value), `,"encoding":"utf8"}`...)
	} else {
		dst = append(AppendBase64(dst, r.Value), `,"encoding":"base64"}`...)
	}
	return append(dst, '\n')
}

func appendHeaders(dst []byte, headers iter.Seq2[string, []byte]) []byte {
	dst = append(dst, `,"headers":[`...)
	first := true
	for name, value := range headers {
		if !first {
			dst = append(dst, ',')
		}
		first = false
		dst = append(dst, `{"name":`...)
		dst = AppendString(dst, name)
		dst = append(appendMember(append(dst, ','), "value", value), '}')
	}
	return append(dst, ']')
}

// appendMember writes "name":"bytes", or "name_base64":"…".
func appendMember(dst []byte, name string, b []byte) []byte {
	dst = append(append(dst, '"'), name...)
	if utf8.Valid(b) {
		return AppendString(append(dst, `":`...), b)
	}
	return AppendBase64(append(dst, `_base64":`...), b)
}

// AppendBase64 writes b as a JSON string in base64.
func AppendBase64(dst, b []byte) []byte {
	return append(base64.StdEncoding.AppendEncode(append(dst, '"'), b), '"')
}

// AppendString writes s, which is UTF-8, as a JSON string.
func AppendString[S ~string | ~[]byte](dst []byte, s S) []byte {
	const hex = "0123456789abcdef"
	dst = append(dst, '"')
	start := 0
	for i := 0; i < len(s); i++ {
		c := s[i]
		if c >= ' ' && c != '"' && c != '\\' && c != 0x7f {
			continue
		}
		dst = append(dst, s[start:i]...)
		start = i + 1
		switch c {
		case '"', '\\':
			dst = append(dst, '\\', c)
		case '\n':
			dst = append(dst, '\\', 'n')
		case '\r':
			dst = append(dst, '\\', 'r')
		case '\t':
			dst = append(dst, '\\', 't')
		default:
			dst = append(dst, '\\', 'u', '0', '0', hex[c>>4], hex[c&15])
		}
	}
	return append(append(dst, s[start:]...), '"')
}

// recordRead is a line of Append, or one like it that somebody wrote.
type recordRead struct {
	Stream    any          `json:"stream"` // where it was stored does not matter
	Partition any          `json:"partition"`
	Offset    any          `json:"offset"`
	Epoch     any          `json:"epoch"`
	Subject   string       `json:"subject"`
	Time      time.Time    `json:"time"`
	Key       string       `json:"key"`
	KeyBase64 []byte       `json:"key_base64"`
	Headers   []headerRead `json:"headers"`
	Value     *string      `json:"value"`
	Encoding  string       `json:"encoding"`
}

type headerRead struct {
	Name        string `json:"name"`
	Value       string `json:"value"`
	ValueBase64 []byte `json:"value_base64"`
}

// MaxLineBytes is more than a line of Append can have: a header of 3 bytes takes up to 29, all else grows less.
const MaxLineBytes = 10*wire.MaxBatch + 4<<10

// ErrNoRecord is what Parse's errors unwrap to.
var ErrNoRecord = errors.New("is not a record as `tidewire sub --json` prints it")

// Parse makes m the record in a line of Append. Its value must be there; without a time it gets the present one.
// The subject and key of given replace those of the record, and its headers are added. m also gets what a line cannot say, such as the TTL.
func Parse(line []byte, given, m *client.Message) error {
	bad := func(format string, args ...any) error {
		return fmt.Errorf("%w: %w", ErrNoRecord, fmt.Errorf(format, args...))
	}
	if !utf8.Valid(line) {
		return bad("it is not UTF-8")
	}
	var r recordRead
	dec := json.NewDecoder(bytes.NewReader(line))
	dec.DisallowUnknownFields() // a key that is misspelled must not be lost
	if err := dec.Decode(&r); err != nil {
		return bad("%w", jsonError(err))
	}
	if rest := bytes.TrimSpace(line[dec.InputOffset():]); len(rest) > 0 {
		return bad("after the object comes %.20q", rest)
	}
	if r.Value == nil {
		return bad("it has no value")
	}
	headers := m.Headers[:0]
	*m = *given
	m.Subject, m.Key, m.Value, m.Time, m.Headers = r.Subject, textOr(r.Key, r.KeyBase64), []byte(*r.Value), r.Time, headers
	switch r.Encoding {
	case "", "utf8":
	case "base64":
		var err error
		if m.Value, err = base64.StdEncoding.DecodeString(*r.Value); err != nil {
			return bad("its value is not base64: %w", err)
		}
	default:
		return bad("its encoding is %q, neither utf8 nor base64", r.Encoding)
	}
	for _, h := range r.Headers {
		if n := len(h.Name); n < 1 || n > wire.MaxHeaderName {
			return bad("the name of a header has %d bytes, not 1 to %d", n, wire.MaxHeaderName)
		}
		m.Headers = append(m.Headers, client.Header{Name: h.Name, Value: textOr(h.Value, h.ValueBase64)})
	}
	m.Headers = append(m.Headers, given.Headers...)
	if len(given.Key) > 0 {
		m.Key = given.Key
	}
	if given.Subject != "" {
		m.Subject = given.Subject
	}
	if err := wire.ValidSubject(m.Subject); err != nil {
		return bad("%w", err)
	}
	return nil
}

// textOr is raw if there is any, otherwise text.
func textOr(text string, raw []byte) []byte {
	if len(raw) > 0 {
		return raw
	}
	return []byte(text)
}

// jsonError says what is wrong with the JSON of one object.
func jsonError(err error) error {
	if e, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		if e.Field == "" {
			return fmt.Errorf("it is JSON of type %s, not an object", e.Value)
		}
		hint := map[string]string{"value": `; write it as a string, for example with jq's tojson`, "headers": `; write [{"name":"…","value":"…"}]`}[e.Field]
		return fmt.Errorf("its %s has type %s%s", e.Field, e.Value, hint)
	}
	if e, ok := errors.AsType[*time.ParseError](err); ok {
		return fmt.Errorf("its time %q is not like 2026-01-02T15:04:05Z", e.Value)
	}
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("the object does not end on this line; `jq -c` puts each on a line")
	}
	return errors.New(strings.TrimPrefix(err.Error(), "json: "))
}
