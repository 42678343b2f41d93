package cluster

import "fmt"

// Mirror says which stream a mirror follows. The command that copies the records chooses the texts, and the cluster does not read them.
type Mirror struct {
	Source   string `json:"source"`   // where that stream is, for people
	Origin   string `json:"origin"`   // changes if that stream is made anew
	Settings string `json:"settings"` // a digest of its settings when the mirror began
}

// maxMirror is how long the texts of a Mirror may be together, in bytes.
const maxMirror = 2 << 10

func (m *Mirror) validate(stream string) error {
	if size := len(m.Source) + len(m.Origin) + len(m.Settings); size > maxMirror {
		return &StreamError{stream, maxMirror, fmt.Sprintf("the description of its source has %d bytes, limit %d", size, maxMirror), ErrLimit}
	}
	return nil
}

// FromBackup reports whether the stream is being restored from a backup. Retention deletes nothing meanwhile.
func (s *Stream) FromBackup() bool { return s.Restoring && s.Mirror == nil }
