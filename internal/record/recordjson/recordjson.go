// Package recordjson writes and reads a record as one line of JSON. The command line and the HTTP front end share this
// format.
package recordjson

import (
	"encoding/base64"
	"iter"
	"slices"
	"strconv"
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
// base64 for bytes that are no UTF-8, and for a value above 1 MiB that is shorter that way.
// Keys and header values that are no UTF-8 stand as key_base64 and value_base64.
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
	text := utf8.Valid(r.Value)
	if len(r.Value) > wire.MaxBatch { // escapes could make it six times as long
		most := base64.StdEncoding.EncodedLen(len(r.Value))
		text = text && escapedLen(r.Value) <= most
		dst = slices.Grow(dst, most+lineEndBytes)
	}
	if text {
		dst = append(AppendString(dst, r.Value), `,"encoding":"utf8"}`...)
	} else {
		dst = append(AppendBase64(dst, r.Value), `,"encoding":"base64"}`...)
	}
	return append(dst, '\n')
}

// lineEndBytes is more than the quotes of a value and all that follows it.
const lineEndBytes = 32

// escapedLen returns how many bytes AppendString writes between the quotes.
func escapedLen(b []byte) (n int) {
	for _, c := range b {
		switch {
		case c == '"', c == '\\', c == '\n', c == '\r', c == '\t':
			n += len(`\n`)
		case c < ' ', c == 0x7f:
			n += len(`\u0000`)
		default:
			n++
		}
	}
	return n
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
