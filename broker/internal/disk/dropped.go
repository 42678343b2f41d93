package disk

import (
	"bytes"
	"time"
)

// droppedFile holds the counts of dropped and dead-lettered records (failures.Book.Save). If the node cannot read or
// write it, it only reports lower counts.
const droppedFile = "dropped"

// LoadDropped restores the counts of dropped and dead-lettered records. It returns a function that saves them every
// second if they have changed, until the node stops.
func (dk *Disk) LoadDropped() (keep func()) {
	root := dk.Data.Root
	stored, _ := root.ReadFile(droppedFile)
	dk.Failures.Restore(stored)
	return func() {
		for running := true; running; {
			running = dk.Pause(time.Second)
			text := dk.Failures.Save()
			if !bytes.Equal(text, stored) && root.WriteFile(droppedFile+".new", text, 0o640) == nil &&
				root.Rename(droppedFile+".new", droppedFile) == nil {
				stored = text
			}
		}
	}
}
