package catalog

import (
	"fmt"
	"maps"
)

// Notes are texts that a gateway keeps with a stream, by their names. The cluster does not read them. They go with the stream, and come back with it.
type Notes map[string]string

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
	for name, text := range n {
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
