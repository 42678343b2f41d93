package timeline

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc32"
)

// File is what a node stores of the timeline. It is text, with one line for Run and one for each event:
//
//	CRC-32 (IEEE) of the JSON, 8 hexadecimal digits | a space | the JSON of line | a line feed
//
// A reader skips a line that is corrupt or that it does not know. The other nodes have the same events.
type File struct {
	Run    Run
	Events []Event
}

// Run describes a run of a node's process. At its next start, the node compares it to find what has changed.
type Run struct {
	Version  string            `json:"version,omitempty"`
	Settings map[string]string `json:"settings,omitempty"` // without secret ones
}

// line is one line of the file. Only one field is set.
type line struct {
	Run   *Run   `json:"run,omitempty"`
	Event *Event `json:"event,omitempty"`
}

func checksum(text []byte) string { return fmt.Sprintf("%08x", crc32.ChecksumIEEE(text)) }

// Encode returns the content of the file.
func (f *File) Encode() (out []byte) {
	add := func(l line) {
		if text, err := json.Marshal(l); err == nil { // fails only after the year 9999
			out = fmt.Appendf(out, "%s %s\n", checksum(text), text)
		}
	}
	add(line{Run: &f.Run})
	for i := range f.Events {
		add(line{Event: &f.Events[i]})
	}
	return out
}

// Decode returns the intact part of a file, and the number of corrupt lines.
func Decode(content []byte) (f File, corrupt int) {
	for whole := range bytes.Lines(content) {
		var l line
		sum, text, _ := bytes.Cut(bytes.TrimSuffix(whole, []byte("\n")), []byte(" "))
		switch {
		case string(sum) != checksum(text) || json.Unmarshal(text, &l) != nil:
			corrupt++
		case l.Run != nil:
			f.Run = *l.Run
		case l.Event != nil:
			f.Events = append(f.Events, *l.Event)
		}
	}
	return f, corrupt
}
