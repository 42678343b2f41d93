package disk

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/diagnose"
)

const (
	// restartsFile holds Restarts as JSON. It is not synced, and a node that cannot read or write it only reports less.
	restartsFile = "restarts"
	maxRestarts  = 50
)

// Restarts is how the earlier runs on a data directory have ended. It does not change while the node runs.
type Restarts struct {
	Running   bool      `json:"running"` // true in the file until a clean stop, so true at a start means a crash
	Crashes   uint64    `json:"crashes"`
	Shutdowns uint64    `json:"shutdowns"`
	Last      []restart `json:"last"` // the newest first
}

type restart struct {
	At      time.Time `json:"at"`
	Crashed bool      `json:"crashed"`
}

// NoteStart records this start, and whether the previous run ended in a crash.
func (dk *Disk) NoteStart() {
	var r Restarts
	if b, err := dk.Data.Root.ReadFile(restartsFile); err == nil && json.Unmarshal(b, &r) == nil {
		this := restart{At: time.Now().Truncate(time.Second), Crashed: r.Running}
		r.Last = slices.Insert(r.Last[:min(len(r.Last), maxRestarts-1)], 0, this)
		if r.Running {
			r.Crashes++
		} else {
			r.Shutdowns++
		}
	}
	r.Running = true
	dk.Restarts = r
	dk.storeRestarts(r)
}

// NoteShutdown records that this run does not end in a crash, unless the node has failed.
func (dk *Disk) NoteShutdown() {
	if r := dk.Restarts; r.Running && dk.Err() == nil {
		r.Running = false
		dk.storeRestarts(r)
	}
}

func (dk *Disk) storeRestarts(r Restarts) {
	if b, err := json.Marshal(r); err == nil {
		_ = dk.Data.Root.WriteFile(restartsFile, b, 0o640)
	}
}

// Recent returns the restarts within diagnose.RestartWindow, the newest first.
func (r *Restarts) Recent() (all []diagnose.Restart) {
	for _, one := range r.Last {
		if ago := time.Since(one.At); ago >= 0 && ago < diagnose.RestartWindow {
			all = append(all, diagnose.Restart{Ago: ago, Crashed: one.Crashed})
		}
	}
	return all
}
