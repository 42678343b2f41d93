package catalog

import (
	"fmt"
	"maps"
)

// Notes are named texts that front ends store with a stream. They are deleted and restored together with the stream.
// Package streamnotes lists all notes, and reads and writes them for the rest of a node.
type Notes map[NoteName]string

// NoteName is the name of a note. It is not a string type, so that the compiler refuses an index such as notes["nats"].
// In JSON it is a string.
type NoteName struct{ name string }

// NoteNamed returns the name of a note. Only package streamnotes should call it.
func NoteNamed(name string) NoteName { return NoteName{name: name} }

func (n NoteName) String() string { return n.name }

// MarshalText implements encoding.TextMarshaler.
func (n NoteName) MarshalText() ([]byte, error) { return []byte(n.name), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (n *NoteName) UnmarshalText(text []byte) error {
	n.name = string(text)
	return nil
}

// KafkaPolicyNote is the argument of NoteNamed for the note with Kafka's cleanup.policy. The stream's settings alone
// cannot distinguish "compact,delete" without limits from "compact", or an explicit "delete" from the default.
const KafkaPolicyNote = "kafka.cleanup.policy"

const (
	// MaxNotes is how many notes a stream has at most.
	MaxNotes = 1024
	// MaxNoteBytes is how long a note may be, with its name, in bytes.
	MaxNoteBytes = 8 << 10
)

func (n Notes) validate(stream string) error {
	if len(n) > MaxNotes {
		return &StreamError{
			Stream: stream,
			Limit:  MaxNotes,
			Detail: fmt.Sprintf("%d notes are above the limit of %d", len(n), MaxNotes),
			reason: ErrLimit,
		}
	}
	for note, text := range n {
		name := note.name
		if len(name)+len(text) > MaxNoteBytes {
			return &StreamError{
				Stream: stream,
				Limit:  MaxNoteBytes,
				Detail: fmt.Sprintf("the note %.32q has %d bytes, limit %d", name, len(name)+len(text), MaxNoteBytes),
				reason: ErrLimit,
			}
		}
	}
	return nil
}

// with returns a copy of the notes with those of change added or replaced. An empty text removes its note.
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
