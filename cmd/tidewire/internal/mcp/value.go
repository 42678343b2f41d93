package mcp

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/tidewire/tidewire/internal/auth/creds"
)

// A value is decoded JSON: an object, a list, a shortList, a text, a json.Number, a bool or nil. Unlike a map, an
// object keeps its order. A shortList and a text have only the start of their content, and its full size.
type (
	value  any
	object []member
	list   []value
	member struct {
		name  string
		value value
	}
	shortList struct {
		start list
		items int // of the whole list
	}
	text struct {
		start string // at most mostTextBytes, without secrets
		bytes int    // of the whole text
	}
)

// get returns the value of a member; nil if there is none.
func (o object) get(name string) value {
	if i := slices.IndexFunc(o, func(m member) bool { return m.name == name }); i >= 0 {
		return o[i].value
	}
	return nil
}

// decode reads the next value. d uses json.Number.
func decode(d *json.Decoder) (value, error) {
	token, err := d.Token()
	if s, ok := token.(string); ok {
		return newText(s), nil
	}
	if _, opens := token.(json.Delim); !opens {
		return token, err
	}
	members := object{}
	items := list{}
	for d.More() {
		var name json.Token
		if token == json.Delim('{') {
			name, err = d.Token()
			if err != nil {
				return nil, err
			}
		}
		v, err := decode(d)
		if err != nil {
			return nil, err
		}
		if name, ok := name.(string); ok {
			members = append(members, member{name, v})
		} else {
			items = append(items, v)
		}
	}
	_, err = d.Token() // the closing bracket
	if token == json.Delim('{') {
		return members, err
	}
	return items, err
}

// privateKey matches a key in PEM, also without its end.
var privateKey = regexp.MustCompile(`(?s)-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(-----END [A-Z ]*PRIVATE KEY-----|$)`)

// newText hides the secrets in s before it cuts s, so that a cut does not disguise one.
func newText(s string) text {
	const slack = 1 << 10 // more bytes than it takes to recognise a token
	seen := clip(s, mostTextBytes+slack)
	hidden := privateKey.ReplaceAllLiteralString(creds.HideTokens(seen), "(a private key)")
	t := text{bytes: len(hidden) + len(s) - len(seen)}
	if len(seen) < len(s) {
		hidden = clip(hidden, max(0, len(hidden)-slack))
	}
	t.start = string([]byte(clip(hidden, mostTextBytes))) // a copy, so that s can be freed
	return t
}

// clip returns at most n bytes of s, and whole characters.
func clip(s string, n int) string {
	if len(s) <= n {
		return s
	}
	for n > 0 && !utf8.RuneStart(s[n]) {
		n--
	}
	return s[:n]
}

// limits say how much of a value is written.
type limits struct {
	page  int // items of the paged list
	items int // of each other list
	bytes int // of each text
}

// cut says that a list or a text is not complete.
type cut struct {
	Path  string `json:"path"`
	Unit  string `json:"unit"` // items or bytes
	Shown int    `json:"shown"`
	Of    int    `json:"of"`
}

// selection says which part of a value is wanted.
type selection struct {
	paged     string   // path of a list
	backwards bool     // it is reversed
	skip      int      // items at its beginning
	omit      []string // paths of members, with [] for any index
}

// encoder writes a value as JSON, within limits. It gives up when out is above mostAnswerBytes.
type encoder struct {
	limits
	selection

	out  []byte
	cuts []cut
	next int // the skip that continues the paged list; 0 at its end
}

// encode writes v. path names v, and pattern is the same without indexes.
func (e *encoder) encode(v value, path, pattern string) {
	if len(e.out) > mostAnswerBytes {
		return
	}
	switch v := v.(type) {
	case object:
		e.encodeObject(v, path, pattern)
	case list:
		e.encodeList(v, len(v), path, pattern)
	case shortList:
		e.encodeList(v.start, v.items, path, pattern)
	case text:
		shown := clip(v.start, e.bytes)
		if len(shown) < v.bytes {
			e.cuts = append(e.cuts, cut{Path: path, Unit: "bytes", Shown: len(shown), Of: v.bytes})
		}
		e.out = appendQuoted(e.out, shown)
	case nil:
		e.out = append(e.out, "null"...)
	default:
		e.out = fmt.Append(e.out, v)
	}
}

func (e *encoder) encodeObject(v object, path, pattern string) {
	if path != "" {
		path += "."
		pattern += "."
	}
	e.out = append(e.out, '{')
	comma := ""
	for _, m := range v {
		if !slices.Contains(e.omit, pattern+m.name) {
			e.out = append(appendQuoted(append(e.out, comma...), m.name), ':')
			comma = ","
			e.encode(m.value, path+m.name, pattern+m.name)
		}
	}
	e.out = append(e.out, '}')
}

// encodeList writes v, which is the start of a list of so many items.
func (e *encoder) encodeList(v list, items int, path, pattern string) {
	shown := v[:min(len(v), e.items)]
	if path == e.paged {
		if e.backwards {
			v = slices.Clone(v)
			slices.Reverse(v)
		}
		start := min(e.skip, len(v))
		shown = v[start:min(start+e.page, len(v))]
		if start+len(shown) < len(v) {
			e.next = start + len(shown)
		}
	}
	if len(shown) < items {
		e.cuts = append(e.cuts, cut{Path: path, Unit: "items", Shown: len(shown), Of: items})
	}
	e.out = append(e.out, '[')
	for i, item := range shown {
		if i > 0 {
			e.out = append(e.out, ',')
		}
		e.encode(item, path+"["+strconv.Itoa(i)+"]", pattern+"[]")
	}
	e.out = append(e.out, ']')
}

// appendQuoted appends s as a JSON string. It escapes the characters that a person would not see, because a model does.
func appendQuoted(b []byte, s string) []byte {
	b = append(b, '"')
	for _, r := range s {
		switch {
		case r == '"', r == '\\':
			b = append(b, '\\', byte(r))
		case r == '\n':
			b = append(b, `\n`...)
		case unicode.IsPrint(r) && !unicode.In(r, unicode.Variation_Selector, unicode.Other_Default_Ignorable_Code_Point):
			b = utf8.AppendRune(b, r)
		default:
			for _, unit := range utf16.AppendRune(nil, r) {
				b = fmt.Appendf(b, `\u%04x`, unit)
			}
		}
	}
	return append(b, '"')
}
