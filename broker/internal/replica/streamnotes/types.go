package streamnotes

import (
	"iter"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/internal/catalog"
)

// Text is the name of a note whose value is a text.
type Text string

func (n Text) name() catalog.NoteName { return catalog.NoteNamed(string(n)) }

// In returns the text, or "".
func (n Text) In(notes catalog.Notes) string { return notes[n.name()] }

// Set adds the note to a change, which may be nil, and returns the change.
func (n Text) Set(change catalog.Notes, text string) catalog.Notes {
	if change == nil {
		change = make(catalog.Notes)
	}
	change[n.name()] = text
	return change
}

// Flag is a note that is either set or absent.
type Flag struct {
	name   Text
	stored string // the value of the note when it is set
}

// In reports whether the flag is set.
func (n Flag) In(notes catalog.Notes) bool { return n.name.In(notes) != "" }

// Set makes a change, which may be nil, set the flag, and returns the change.
func (n Flag) Set(change catalog.Notes) catalog.Notes { return n.name.Set(change, n.stored) }

// Clear makes a change, which may be nil, remove the flag, and returns the change.
func (n Flag) Clear(change catalog.Notes) catalog.Notes { return n.name.Set(change, "") }

// Time is the name of a note whose value is a time in Unix milliseconds, in decimal.
type Time string

// In returns the time, or 0.
func (n Time) In(notes catalog.Notes) int64 {
	ms, _ := strconv.ParseInt(Text(n).In(notes), 10, 64)
	return ms
}

// Set adds the note to a change, which may be nil, and returns the change.
func (n Time) Set(change catalog.Notes, ms int64) catalog.Notes {
	return Text(n).Set(change, strconv.FormatInt(ms, 10))
}

// Family is the common prefix of the names of several notes. A key follows the prefix.
type Family string

// Of returns the note of a key.
func (f Family) Of(key string) Text { return Text(string(f) + key) }

// All yields each key with its text, in no order.
func (f Family) All(notes catalog.Notes) iter.Seq2[string, string] {
	return func(yield func(string, string) bool) {
		for name, text := range notes {
			if key, ok := strings.CutPrefix(name.String(), string(f)); ok && !yield(key, text) {
				return
			}
		}
	}
}
