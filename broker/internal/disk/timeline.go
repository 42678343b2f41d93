package disk

import (
	"errors"
	"io/fs"
)

// timelineFile holds a timeline.File. A node that cannot read or write it only reports less.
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
