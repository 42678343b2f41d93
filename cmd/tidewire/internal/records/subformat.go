package records

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
)

// format is a parsed --format: each piece appends its part of a record's line.
type format []func(dst []byte, r *client.Record) []byte

const (
	defaultFormat = `%v\n`
	wideFormat    = `%t  %S/%p  %o  %s  %k  %v\n`
)

// formatHelp lists the placeholders and escapes of a format.
const formatHelp = `  %v value    %k key        %s subject   %h headers, name=value, with commas
  %o offset   %p partition  %S stream    %t time of the record, RFC 3339 in UTC
  %%  a percent sign; \n newline, \t tab, \r return, \0 zero byte, \\ backslash`

// parseFormat reads a format such as "%o\t%v\n".
func parseFormat(s string) (format, error) {
	var f format
	var literal []byte
	flush := func() {
		if text := literal; len(text) > 0 {
			f = append(f, func(dst []byte, _ *client.Record) []byte { return append(dst, text...) })
			literal = nil
		}
	}
	for i := 0; i < len(s); i++ {
		if s[i] != '%' && s[i] != '\\' {
			literal = append(literal, s[i])
			continue
		}
		lead := s[i]
		i++
		if i == len(s) {
			return nil, fmt.Errorf("--format %q ends with a single %c: write it twice, or one of\n%s", s, lead, formatHelp)
		}
		if lead == '\\' {
			const escapeLetters, escapedBytes = `ntr0\`, "\n\t\r\x00\\"
			at := strings.IndexByte(escapeLetters, s[i])
			if at < 0 {
				return nil, fmt.Errorf(`--format %q has an unknown \%c; known are`+"\n%s", s, s[i], formatHelp)
			}
			literal = append(literal, escapedBytes[at])
			continue
		}
		if s[i] == '%' {
			literal = append(literal, '%')
			continue
		}
		piece := placeholder(s[i])
		if piece == nil {
			return nil, fmt.Errorf("--format %q has an unknown %%%c; known are\n%s", s, s[i], formatHelp)
		}
		flush()
		f = append(f, piece)
	}
	flush()
	return f, nil
}

// placeholder returns the function that appends the value of %c for a record, or nil if there is no such placeholder.
func placeholder(c byte) func([]byte, *client.Record) []byte {
	switch c {
	case 'v':
		return func(dst []byte, r *client.Record) []byte { return append(dst, r.Value...) }
	case 'k':
		return func(dst []byte, r *client.Record) []byte { return append(dst, r.Key...) }
	case 's':
		return func(dst []byte, r *client.Record) []byte { return append(dst, r.Subject...) }
	case 'S':
		return func(dst []byte, r *client.Record) []byte { return append(dst, r.Stream...) }
	case 'o':
		return func(dst []byte, r *client.Record) []byte { return strconv.AppendUint(dst, r.Offset, 10) }
	case 'p':
		return func(dst []byte, r *client.Record) []byte { return strconv.AppendUint(dst, uint64(r.Partition), 10) }
	case 't':
		return func(dst []byte, r *client.Record) []byte { return r.Time().UTC().AppendFormat(dst, cli.TimeLayout) }
	case 'h':
		return appendHeaders
	}
	return nil
}

func appendHeaders(dst []byte, r *client.Record) []byte {
	first := true
	for name, value := range r.Headers() {
		if !first {
			dst = append(dst, ',')
		}
		first = false
		dst = append(dst, name...)
		dst = append(dst, '=')
		dst = append(dst, value...)
	}
	return dst
}

// append writes one record.
func (f format) append(dst []byte, r *client.Record) []byte {
	for _, piece := range f {
		dst = piece(dst, r)
	}
	return dst
}

// recordShown describes the JSON that recordjson.Append writes. It serves only to generate the output schema.
type recordShown struct {
	Stream    string         `json:"stream" doc:"where it is stored"`
	Subject   string         `json:"subject" doc:"what it was published to"`
	Partition uint32         `json:"partition" doc:"where it is stored"`
	Offset    uint64         `json:"offset" doc:"where it is stored"`
	Epoch     uint64         `json:"epoch" doc:"of the leader that stored it"`
	Time      time.Time      `json:"time" doc:"of the record"`
	Key       string         `json:"key,omitempty" doc:"its key"`
	KeyBase64 string         `json:"key_base64,omitempty" doc:"instead of key, if that is no UTF-8"`
	Headers   []headersShown `json:"headers,omitempty" doc:"beside the value"`
	Value     string         `json:"value" doc:"as encoding says"`
	Encoding  string         `json:"encoding" doc:"utf8: value is as it was published; base64: it is no UTF-8, or it is above 1 MiB and shorter that way"`
}

type headersShown struct {
	Name        string `json:"name" doc:"may come more than once"`
	Value       string `json:"value,omitempty" doc:"its value"`
	ValueBase64 string `json:"value_base64,omitempty" doc:"instead of value, if that is no UTF-8"`
}
