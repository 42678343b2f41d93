package disk

import (
	"errors"
	"io/fs"
)

// timelineFile holds the node's timeline of events, a timeline.File. If the node cannot read or write it, it only
// reports fewer events.
const timelineFile = "timeline"

// ReadTimeline returns the stored timeline; nothing if there is none.
func (d *Dir) ReadTimeline() ([]byte, error) {
	b, err := readAll(d.Fs, timelineFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return b, err
}

// WriteTimeline stores the timeline durably.
func (d *Dir) WriteTimeline(b []byte) error { return d.withoutReserve().Replace(timelineFile, b) }
