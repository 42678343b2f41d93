package erase

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
)

// MaxErasures is how many erasures of a partition may be unfinished at a time. The leader refuses more.
const MaxErasures = 256

// ErrFormat means that a newer program has written a command or a snapshot.
var ErrFormat = errors.New("erase: unknown format")

// command is one control entry. Exactly one field is set.
type command struct {
	Begin *Erasure `json:"begin,omitempty"`
	End   string   `json:"end,omitempty"`
	// Expire notes that the partition has records that expire.
	Expire bool `json:"expire,omitempty"`
}

// Begin returns the command that begins an erasure. If there is one with this ID, it changes nothing.
func Begin(e *Erasure) []byte { return encode(command{Begin: e}) }

// End returns the command that ends an erasure. If there is none with this ID, it changes nothing.
func End(id string) []byte { return encode(command{End: id}) }

// Expire returns the command that notes that the partition has records that expire.
func Expire() []byte { return encode(command{Expire: true}) }

func encode(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("erase: %+v: %v", v, err)) // cannot happen: there are only strings and numbers
	}
	return b
}

func decode(data []byte, v any) error {
	d := json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	if err := d.Decode(v); err != nil {
		return fmt.Errorf("%w: %w", ErrFormat, err)
	}
	return nil
}

// Written reports whether data are a command or a snapshot of this package. Those of package consumers begin with a small number.
func Written(data []byte) bool { return len(data) > 0 && data[0] == '{' }

// State has the erasures of a partition that are not finished, and whether it has records that expire. Only Apply and Restore change it.
type State struct {
	erasures []Erasure
	expire   bool
}

// Expire reports whether the partition has records that expire, or had some.
func (s *State) Expire() bool { return s.expire }

// Erasures returns the erasures, in the order in which they began. The caller must not change them.
func (s *State) Erasures() []Erasure { return s.erasures }

// Apply applies a command. Error: ErrFormat.
func (s *State) Apply(data []byte) error {
	var c command
	if err := decode(data, &c); err != nil {
		return err
	}
	at := func(id string) int { return slices.IndexFunc(s.erasures, func(e Erasure) bool { return e.ID == id }) }
	s.expire = s.expire || c.Expire
	switch {
	case c.Begin != nil && at(c.Begin.ID) < 0:
		s.erasures = append(slices.Clip(s.erasures), *c.Begin)
	case c.End != "" && at(c.End) >= 0:
		s.erasures = slices.Concat(s.erasures[:at(c.End)], s.erasures[at(c.End)+1:]) // others may be reading the old slice
	}
	return nil
}

type snapshot struct {
	Erasures []Erasure `json:"erasures,omitempty"`
	Expire   bool      `json:"expire,omitempty"`
}

// Snapshot returns the encoded state in one line, or nothing if there is nothing to say.
func (s *State) Snapshot() []byte {
	if len(s.erasures) == 0 && !s.expire {
		return nil
	}
	return encode(snapshot{s.erasures, s.expire})
}

// Restore replaces the state by one that Snapshot returned. Error: ErrFormat.
func (s *State) Restore(data []byte) error {
	var next snapshot
	if len(data) > 0 {
		if err := decode(data, &next); err != nil {
			return err
		}
	}
	s.erasures, s.expire = next.Erasures, next.Expire
	return nil
}
