package erase

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// Erasure says which records of a partition to erase: those that meet all its conditions.
type Erasure struct {
	ID string `json:"id"` // chosen by the client
	// Subject has the tokens of the filter: "*" and ">" as they are, and digests of the others. Empty: any subject.
	Subject []string `json:"subject,omitempty"`
	// Key is the digest of the key. Empty: any key, and records without one.
	Key string `json:"key,omitempty"`
	// Offsets are those of the records. Empty: any offset.
	Offsets offsets.Set `json:"offsets,omitempty"`
	// Below is the offset from which on all records stay.
	Below storage.Offset `json:"below"`
	Began int64          `json:"began,omitempty"` // Unix ms
	// Keyless spares the records that have a key. A replica sets it for one Sweep, and it is not stored.
	Keyless bool `json:"-"`
}

// New returns an erasure of the records below an offset. filter and key may be empty.
func New(id, filter string, key []byte, below storage.Offset) Erasure {
	e := Erasure{ID: id, Below: below}
	if len(key) > 0 {
		e.Key = e.digest(key)
	}
	if filter != "" {
		for token := range strings.SplitSeq(filter, ".") {
			if token != "*" && token != ">" {
				token = e.digest([]byte(token))
			}
			e.Subject = append(e.Subject, token)
		}
	}
	return e
}

// digest returns the hash that stands for a key or a subject token. It is salted with the ID, so other erasures have
// other digests for the same text.
func (e *Erasure) digest(text []byte) string {
	var buf [256]byte
	sum := sha256.Sum256(append(append(append(buf[:0], e.ID...), 0), text...))
	return base64.RawStdEncoding.EncodeToString(sum[:18])
}

// Instance returns a name that distinguishes the erasure from an earlier one with the same ID, which a client may
// reuse.
func (e *Erasure) Instance() string { return fmt.Sprintf("%s/%d/%d", e.ID, e.Began, e.Below) }

// matchesAll reports whether the erasure has no condition but Below.
func (e *Erasure) matchesAll() bool { return len(e.Subject) == 0 && e.Key == "" && len(e.Offsets) == 0 }

// reaches reports whether the erasure may have records of [from, to).
func (e *Erasure) reaches(from, to storage.Offset) bool {
	return from < e.Below && (len(e.Offsets) == 0 || e.Offsets.Overlaps(uint64(from), uint64(to)))
}

// matchesSubject reports whether the erasure's filter matches a subject.
func (e *Erasure) matchesSubject(subject []byte) bool {
	for i, want := range e.Subject {
		if want == ">" {
			return true
		}
		token, rest, more := bytes.Cut(subject, []byte("."))
		if want != "*" && want != e.digest(token) {
			return false
		}
		subject = rest
		if !more {
			return i == len(e.Subject)-1
		}
	}
	return len(e.Subject) == 0
}

// matchesKey reports whether a record has the key of the erasure, or is a part of the dead letter of such a record.
func (e *Erasure) matchesKey(r *wire.Record) bool {
	if len(r.Key) > 0 && e.Key == e.digest(r.Key) {
		return true
	}
	for h := range r.Headers {
		if string(h.Name) == wire.PartKeyHeader {
			return e.Key == e.digest(h.Value)
		}
	}
	return false
}

// Matcher finds the records of some erasures. It is not safe for concurrent use.
type Matcher struct {
	erasures []Erasure
	below    storage.Offset
	known    []map[string]bool // for each erasure, a cache of whether its filter matches a subject
}

// maxCachedSubjects is how many subjects a Matcher remembers for an erasure.
const maxCachedSubjects = 4096

// NewMatcher returns a Matcher.
func NewMatcher(erasures []Erasure) *Matcher {
	m := &Matcher{erasures: erasures, known: make([]map[string]bool, len(erasures))}
	for i := range erasures {
		m.below = max(m.below, erasures[i].Below)
		if len(erasures[i].Subject) > 0 {
			m.known[i] = make(map[string]bool)
		}
	}
	return m
}

// Below returns the offset from which on no record matches.
func (m *Matcher) Below() storage.Offset { return m.below }

// Reaches reports whether records of [from, to) may match.
func (m *Matcher) Reaches(from, to storage.Offset) bool {
	return slices.ContainsFunc(m.erasures, func(e Erasure) bool { return e.reaches(from, to) })
}

// Match reports whether the record at an offset belongs to an erasure.
func (m *Matcher) Match(o storage.Offset, r *wire.Record) bool {
	for i := range m.erasures {
		e := &m.erasures[i]
		if e.Keyless && r.HasKey() {
			continue
		}
		if !e.reaches(o, o+1) {
			continue
		}
		if len(e.Subject) > 0 && !m.matchesSubject(i, r.Subject) {
			continue
		}
		if e.Key == "" || e.matchesKey(r) {
			return true
		}
	}
	return false
}

// matchesSubject reports whether the filter of erasure i matches a subject, and caches the result.
func (m *Matcher) matchesSubject(i int, subject []byte) bool {
	matches, known := m.known[i][string(subject)]
	if !known {
		matches = m.erasures[i].matchesSubject(subject)
		if len(m.known[i]) == maxCachedSubjects {
			clear(m.known[i])
		}
		m.known[i][string(subject)] = matches
	}
	return matches
}
