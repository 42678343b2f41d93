package wire

import (
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// These limit the length of names, in bytes.
const (
	MaxSubject    = 255 // a subject or filter
	MaxStreamName = 128
)

// ErrName is the error to which every error about a name, subject or filter unwraps.
var ErrName = errors.New("wire: bad name")

// NameError says which name is invalid, and why.
type NameError struct {
	Kind   string // "subject", "filter", "stream name", "consumer name"
	Name   string
	Reason string
}

func (e *NameError) Error() string {
	name := e.Name
	if len(name) > 64 {
		name = name[:64] + "…"
	}
	return fmt.Sprintf("%s %q: %s", e.Kind, name, e.Reason)
}
func (e *NameError) Unwrap() error { return ErrName }

// ValidSubject returns an error if s is not a valid subject. A subject has 1 to 255 bytes of UTF-8 and consists of
// tokens with dots between them. No token may be empty. White space, control characters and the characters * > \ are
// not allowed.
func ValidSubject(s string) error { return checkTokens("subject", s, false) }

// ValidFilter returns an error if s is not a valid filter. A filter is a subject in which any token may be *, which
// matches exactly one token, and the last token may be >, which matches one or more tokens.
func ValidFilter(s string) error { return checkTokens("filter", s, true) }

// text is a string or a []byte. The subjects of records are []byte, and checking them must not copy them.
type text interface{ ~string | ~[]byte }

// checkTokens returns an error if s does not follow the grammar. It allocates only for that error.
func checkTokens[S text](kind string, s S, wildcards bool) error {
	if isPlainSubject(s) {
		return nil
	}
	bad := func(format string, args ...any) error {
		return &NameError{Kind: kind, Name: string(s), Reason: fmt.Sprintf(format, args...)}
	}
	// The fast check has failed: s is invalid, has wildcards, or is not ASCII.
	if len(s) == 0 {
		return bad("is empty")
	}
	if len(s) > MaxSubject {
		return bad("has %d bytes, limit %d", len(s), MaxSubject)
	}
	start := 0 // start of the current token
	for i := 0; i <= len(s); i++ {
		if i == len(s) || s[i] == '.' {
			if i == start {
				return bad("has an empty token")
			}
			start = i + 1
			continue
		}
		c := s[i]
		switch {
		case c == '*' || c == '>':
			whole := i == start && (i+1 == len(s) || s[i+1] == '.')
			switch {
			case !wildcards:
				return bad("has a wildcard %q: only filters may have one", c)
			case i == start && !whole && s[i+1] == ',':
				return bad("has a comma after %q: a comma does not separate filters", c)
			case !whole:
				return bad("has %q inside a token: it must be a token of its own", c)
			case c == '>' && i+1 != len(s):
				return bad("has > before its last token")
			}
		case c == '\\':
			return bad("has a %q", c)
		case c <= ' ' || c == 0x7f:
			return bad("has a space or control character (%#x)", c)
		case c >= utf8.RuneSelf:
			var buf [utf8.UTFMax]byte
			r, size := utf8.DecodeRune(buf[:copy(buf[:], s[i:])])
			if r == utf8.RuneError && size == 1 {
				return bad("is not UTF-8")
			}
			if unicode.IsSpace(r) || unicode.IsControl(r) {
				return bad("has a space or control character (%U)", r)
			}
			i += size - 1
		}
	}
	return nil
}

// isPlainSubject reports whether s is a valid subject in ASCII. Almost all subjects are.
func isPlainSubject[S text](s S) bool {
	if len(s) > MaxSubject {
		return false
	}
	dot := true // whether the previous character is a dot, or there is none
	for i := range len(s) {
		c := s[i]
		switch {
		case c == '.':
			if dot {
				return false
			}
			dot = true
		case c <= ' ' || c >= 0x7f || c == '*' || c == '>' || c == '\\':
			return false
		default:
			dot = false
		}
	}
	return !dot
}

// ValidStreamName returns an error if s is not a valid stream name. A name has 1 to 128 characters of A-Z a-z 0-9 _ -
// and dot. No token between dots may be empty, so every stream name is also a valid subject.
func ValidStreamName(s string) error {
	switch {
	case s == "":
		return &NameError{Kind: "stream name", Name: s, Reason: "is empty"}
	case len(s) > MaxStreamName:
		return &NameError{
			Kind:   "stream name",
			Name:   s,
			Reason: fmt.Sprintf("has %d bytes, limit %d", len(s), MaxStreamName),
		}
	case s[0] == '.' || s[len(s)-1] == '.' || strings.Contains(s, ".."):
		return &NameError{
			Kind:   "stream name",
			Name:   s,
			Reason: "has an empty token: it begins or ends with a dot, or has two in a row",
		}
	}
	for i := 0; i < len(s); i++ {
		c := s[i]
		isLetter := c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z'
		isDigit := c >= '0' && c <= '9'
		if isLetter || isDigit || c == '_' || c == '-' || c == '.' {
			continue
		}
		return &NameError{
			Kind:   "stream name",
			Name:   s,
			Reason: fmt.Sprintf("has %q; allowed are A-Z a-z 0-9 _ - and dot", c),
		}
	}
	return nil
}

// ValidConsumerName returns an error if s is not a valid name of a consumer or queue. The rules are those for streams.
func ValidConsumerName(s string) error {
	err := ValidStreamName(s)
	if e, ok := err.(*NameError); ok {
		e.Kind = "consumer name"
	}
	return err
}

// Match reports whether filter matches subject. Both must be valid. Match does not
// allocate, so it can be called directly with the subject of a record in a batch.
func Match[S ~string | ~[]byte](filter string, subject S) bool {
	i, j := 0, 0
	for ; i < len(filter); i++ {
		switch filter[i] {
		case '>':
			return j < len(subject)
		case '*':
			if j == len(subject) {
				return false
			}
			for j < len(subject) && subject[j] != '.' {
				j++
			}
		default:
			if j == len(subject) || subject[j] != filter[i] {
				return false
			}
			j++
		}
	}
	return j == len(subject)
}

// Overlap reports whether there is a subject that both filters match. Both must be valid.
func Overlap(a, b string) bool {
	for {
		x, aRest, aMore := strings.Cut(a, ".")
		y, bRest, bMore := strings.Cut(b, ".")
		if x == ">" || y == ">" {
			return true
		}
		tokensDiffer := x != "*" && y != "*" && x != y
		if tokensDiffer || aMore != bMore {
			return false
		}
		if !aMore {
			return true
		}
		a, b = aRest, bRest
	}
}

// Intersection returns the filter for the subjects that both filters match. They must overlap.
func Intersection(a, b string) string {
	x, y := strings.Split(a, "."), strings.Split(b, ".")
	for i := range min(len(x), len(y)) {
		switch {
		case x[i] == ">":
			return strings.Join(append(x[:i], y[i:]...), ".")
		case y[i] == ">":
			return strings.Join(x, ".")
		case x[i] == "*":
			x[i] = y[i]
		}
	}
	return strings.Join(x, ".")
}

// Covers reports whether filter outer matches every subject that filter inner matches.
func Covers(outer, inner string) bool {
	for {
		o, outerRest, outerMore := strings.Cut(outer, ".")
		i, innerRest, innerMore := strings.Cut(inner, ".")
		switch {
		case o == ">":
			return true
		case i == ">", o != "*" && o != i, outerMore != innerMore:
			return false
		case !outerMore:
			return true
		}
		outer, inner = outerRest, innerRest
	}
}
