package catalog

import (
	"fmt"
	"maps"
)

// Notes are texts that front ends keep with a stream, by their names. They go with the stream, and come back with it.
// Package streamnotes lists all notes, and reads and writes them for the rest of a node.
type Notes map[NoteName]string

// NoteName is the name of a note. It is no string, so that the compiler refuses an index such as notes["nats"]. In JSON
// it is one.
type NoteName struct{ name string }

// NoteNamed returns the name of a note. Only package streamnotes should call it.
func NoteNamed(name string) NoteName { return NoteName{name} }

func (n NoteName) String() string { return n.name }

// MarshalText implements encoding.TextMarshaler.
func (n NoteName) MarshalText() ([]byte, error) { return []byte(n.name), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (n *NoteName) UnmarshalText(text []byte) error {
	n.name = string(text)
	return nil
}

// KafkaPolicyNote names the note that tells Kafka's policy "compact,delete" without limits from "compact", and an
// explicit "delete" from the default.
const KafkaPolicyNote = "kafka.cleanup.policy"

const (
	// MaxNotes is how many notes a stream has at most.
	MaxNotes = 1024
	// MaxNote is how long a note may be, with its name, in bytes.
	MaxNote = 8 << 10
)

func (n Notes) validate(stream string) error {
	if len(n) > MaxNotes {
		return &StreamError{stream, MaxNotes, fmt.Sprintf("%d notes are above the limit of %d", len(n), MaxNotes), ErrLimit}
	}
	for note, text := range n {
		name := note.name
		if len(name)+len(text) > MaxNote {
			return &StreamError{stream, MaxNote, fmt.Sprintf("the note %.32q has %d bytes, limit %d", name, len(name)+len(text), MaxNote), ErrLimit}
		}
	}
	return nil
}

// with returns the notes after a change.
func (n Notes) with(change Notes) Notes {
	next := maps.Clone(n)
	if next == nil {
		next = make(Notes)
	}
	for name, text := range change {
		next[name] = text
		if text == "" {
			delete(next, name)
		}
	}
	return next
}
