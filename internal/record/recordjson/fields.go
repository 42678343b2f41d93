package recordjson

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"time"
)

// kind is the type of a JSON value, as a message names it.
type kind string

const (
	absent   kind = "" // also null
	aString  kind = "a string"
	aNumber  kind = "a number"
	aBool    kind = "a boolean"
	anArray  kind = "an array"
	anObject kind = "an object"
)

// field is any JSON value. Its text is the content of a string, and otherwise the JSON as it was written, so a number
// keeps all its digits.
type field struct {
	kind kind
	text []byte
}

func (f *field) UnmarshalJSON(b []byte) error {
	switch b[0] {
	case 'n':
		f.kind = absent
		b = nil
	case '"':
		if bytes.IndexByte(b, '\\') >= 0 {
			var s string
			err := json.Unmarshal(b, &s)
			*f = field{kind: aString, text: []byte(s)}
			return err
		}
		f.kind = aString
		b = b[1 : len(b)-1]
	case '{':
		f.kind = anObject
	case '[':
		f.kind = anArray
	case 't', 'f':
		f.kind = aBool
	default:
		f.kind = aNumber
	}
	f.text = bytes.Clone(b)
	return nil
}

// checkIdentifier checks a key or an id. Equal objects can be written in many ways, so they identify nothing.
func (f *field) checkIdentifier(name string) error {
	if f.kind != absent && f.kind != aString && f.kind != aNumber {
		return fmt.Errorf("its %s is %s: write a string or a number", name, f.kind)
	}
	return nil
}

// timeForm matches RFC 3339 and its variants from databases, strftime and Go. The groups are the date, the time of day,
// UTC, and the hours and minutes of an offset.
var timeForm = regexp.MustCompile(
	`(?i)^(\d{4}-\d\d-\d\d)[T ](\d\d:\d\d:\d\d(?:[.,]\d+)?) ?(?:(Z|UTC)|([+-]\d\d)(?::?(\d\d))?(?: [A-Z]{3,5})?)?$`)

// time returns the zero time for an absent field. It guesses neither a time zone nor the unit of a number.
func (f *field) time() (t time.Time, _ error) {
	if f.kind == absent || t.UnmarshalText(f.text) == nil {
		return t, nil
	}
	if m := timeForm.FindStringSubmatch(string(f.text)); m != nil {
		if m[3] == "" && m[4] == "" {
			return t, fmt.Errorf("its time %.60q has no time zone: add Z for UTC, or an offset such as +01:00", f.text)
		}
		if t, err := time.Parse(time.RFC3339, m[1]+"T"+m[2]+cmp.Or(m[4], "+00")+":"+cmp.Or(m[5], "00")); err == nil {
			return t, nil
		}
	}
	return t, fmt.Errorf("its time %.60q is not like 2026-01-02T15:04:05Z", f.text)
}

type header struct {
	Name        string `json:"name"`
	Value       field  `json:"value"`
	ValueBase64 []byte `json:"value_base64"`
}

// headerList is a list of headers, or a map from names to values. A map keeps its order and any repeated names.
type headerList []header

func (l *headerList) UnmarshalJSON(b []byte) error {
	dec := json.NewDecoder(bytes.NewReader(b))
	dec.DisallowUnknownFields()
	if b[0] != '{' {
		if err := dec.Decode((*[]header)(l)); err != nil {
			return fmt.Errorf(`its headers are neither {"NAME":"VALUE"} nor [{"name":"…","value":"…"}]: %s`,
				jsonError(err).Error())
		}
		return nil
	}
	_, err := dec.Token()
	for err == nil && dec.More() {
		var name json.Token
		if name, err = dec.Token(); err == nil {
			h := header{Name: fmt.Sprint(name)}
			err = dec.Decode(&h.Value)
			*l = append(*l, h)
		}
	}
	return err
}
