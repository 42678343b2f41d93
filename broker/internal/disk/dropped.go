package disk

import (
	"bytes"
	"time"
)

// droppedFile holds the result of failures.Book.Save. A node that cannot read or write it only reports less.
const droppedFile = "dropped"

// LoadDropped restores the counts of dropped and dead-lettered records. keep stores their changes until the node stops.
func (dk *Disk) LoadDropped() (keep func()) {
	root := dk.Data.Root
	stored, _ := root.ReadFile(droppedFile)
	dk.Failures.Restore(stored)
	return func() {
		for runs := true; runs; {
			runs = dk.Pause(time.Second)
			text := dk.Failures.Save()
			if !bytes.Equal(text, stored) && root.WriteFile(droppedFile+".new", text, 0o640) == nil &&
				root.Rename(droppedFile+".new", droppedFile) == nil {
				stored = text
			}
		}
	}
}
