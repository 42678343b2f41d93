package recordjson

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// recordRead is a line of Append, or one like it that somebody wrote.
type recordRead struct {
	Stream    json.RawMessage `json:"stream"` // where it was stored does not matter
	Partition json.RawMessage `json:"partition"`
	Offset    json.RawMessage `json:"offset"`
	Epoch     json.RawMessage `json:"epoch"`
	Subject   string          `json:"subject"`
	Time      field           `json:"time"`
	ID        field           `json:"id"`
	Key       field           `json:"key"`
	KeyBase64 []byte          `json:"key_base64"`
	Headers   headerList      `json:"headers"`
	Value     field           `json:"value"`
	Encoding  string          `json:"encoding"`
}

// MaxLineBytes is more than a line of Append can have: a header of 3 bytes takes up to 29, and a byte of the value up to 6.
const MaxLineBytes = 10*wire.MaxBatch + 6*wire.MaxRecord + 4<<10

var (
	// ErrNoRecord is wrapped by all errors of Parse.
	ErrNoRecord = errors.New("is not a record as `tidewire sub --json` prints it")
	// ErrNoEvent is wrapped by all errors of ParseEvent.
	ErrNoEvent = errors.New("is not one JSON value")

	errNoValue      = errors.New("it has no value")
	errUnknownField = errors.New("unknown field")
)

// MayBeEvent reports whether an error of Parse suggests that the line is a plain event, for ParseEvent.
func MayBeEvent(err error) bool {
	return errors.Is(err, errUnknownField) || errors.Is(err, errNoValue)
}

// ParseEvent makes m a copy of given, with the JSON of a line as its value. It drops only the white space around it.
func ParseEvent(line []byte, given, m *client.Message) error {
	var value json.RawMessage
	if err := decode(line, &value); err != nil {
		return fmt.Errorf("%w: %w", ErrNoEvent, err)
	}
	*m = *given
	m.Value = value
	return nil
}

// decode reads the only JSON value of a line.
func decode(line []byte, into any) error {
	switch {
	case bytes.IndexByte(line, 0) >= 0:
		return errors.New("it has zero bytes, like UTF-16 without a byte-order mark: save it as UTF-8")
	case !utf8.Valid(line):
		return errors.New("it is not UTF-8")
	}
	line = bytes.TrimPrefix(line, []byte("\ufeff")) // concatenated files have a byte-order mark each
	dec := json.NewDecoder(bytes.NewReader(line))
	dec.DisallowUnknownFields() // a key that is misspelled must not be lost
	if err := dec.Decode(into); err != nil {
		return jsonError(err)
	}
	switch rest := bytes.TrimSpace(line[dec.InputOffset():]); {
	case len(rest) == 0:
		return nil
	case line[dec.InputOffset()] == '\r':
		return errors.New(`a CR follows the object, but only LF ends a line: convert the input with tr '\r' '\n'`)
	default:
		return fmt.Errorf("after the object comes %.20q", rest)
	}
}

// Parse makes m the record in a line of Append. Only its value is required. A line may also have an id, any JSON as
// its value, a number as its key, and a map of headers.
//
// The subject and key of given replace those of the record, and its headers are added. The id of given applies if the
// line has none. m also gets what a line cannot say, such as the TTL.
func Parse(line []byte, given, m *client.Message) error {
	bad := func(format string, args ...any) error {
		return fmt.Errorf("%w: %w", ErrNoRecord, fmt.Errorf(format, args...))
	}
	var r recordRead
	if err := decode(line, &r); err != nil {
		return bad("%w", err)
	}
	if r.Value.kind == absent {
		return bad("%w", errNoValue)
	}
	at, err := r.Time.time()
	if err = cmp.Or(err, r.Key.checkIdentifier("key"), r.ID.checkIdentifier("id")); err != nil {
		return bad("%w", err)
	}
	headers := m.Headers[:0]
	*m = *given
	m.Subject = r.Subject
	m.Key = textOr(r.Key.text, r.KeyBase64)
	m.Value = r.Value.text
	m.Time = at
	m.Headers = headers
	m.ID = cmp.Or(string(r.ID.text), given.ID)
	switch r.Encoding {
	case "", "utf8":
	case "base64":
		if r.Value.kind != aString {
			return bad("its encoding is base64, but its value is %s", r.Value.kind)
		}
		m.Value, err = base64.StdEncoding.AppendDecode([]byte{}, r.Value.text)
		if err != nil {
			return bad("its value is not base64: %w", err)
		}
	default:
		return bad("its encoding is %q, neither utf8 nor base64", r.Encoding)
	}
	for _, h := range r.Headers {
		if n := len(h.Name); n < 1 || n > wire.MaxHeaderName {
			return bad("the name of a header has %d bytes, not 1 to %d", n, wire.MaxHeaderName)
		}
		m.Headers = append(m.Headers, client.Header{Name: h.Name, Value: textOr(h.Value.text, h.ValueBase64)})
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
func textOr(text, raw []byte) []byte {
	if len(raw) > 0 {
		return raw
	}
	return text
}

// jsonError says what is wrong with the JSON of one object.
func jsonError(err error) error {
	if e, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		if e.Field == "" {
			hint := map[string]string{"array": "; `jq -c '.[]'` puts each element on a line"}[e.Value]
			return fmt.Errorf("it is JSON of type %s, not an object%s", e.Value, hint)
		}
		name := strings.TrimLeft(e.Field, "0123456789.") // without the index in a list
		return fmt.Errorf("its %s has type %s", cmp.Or(name, "element"), e.Value)
	}
	if name, ok := strings.CutPrefix(err.Error(), "json: unknown field "); ok { // package json has no type for this error
		return fmt.Errorf("%w %.100s", errUnknownField, name)
	}
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("the object does not end on this line; `jq -c` puts each on a line")
	}
	return errors.New(strings.TrimPrefix(err.Error(), "json: "))
}
