package recorder

import (
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/internal/timeline"
)

const saveEvery = 5 * time.Second

// Load reads the stored timeline. The node calls it before it opens the catalog.
func (r *Recorder) Load() {
	content, err := r.disk.Data.ReadTimeline()
	stored, corrupt := timeline.Decode(content)
	if err != nil || corrupt > 0 {
		r.Log.Warn("the stored timeline is incomplete; other nodes supply what they have",
			zap.Int("corrupt lines", corrupt), zap.Error(err))
	}
	r.Timeline.Add(stored.Events...)
	r.run = stored.Run
	_, r.saved = r.Timeline.Since(timeline.Cursor{})
}

// NoteStart adds an event for the node's start, and one for the settings that have changed since its last run.
func (r *Recorder) NoteStart() {
	r.settingsMu.Lock()
	defer r.settingsMu.Unlock()
	started := timeline.Event{Kind: timeline.NodeStarted, Node: r.Identity.Node, Detail: "with version " + r.Built}
	if before := r.run.Version; before != "" && before != r.Built {
		started.Detail = "with another version"
		started.Changes = []timeline.Change{{Field: "version", Before: before, After: r.Built}}
	}
	if last := r.disk.Restarts.Last; len(last) > 0 && last[0].Crashed {
		started.Detail += ", after a crash, kill or power cut"
	}
	r.Timeline.Add(started)
	r.run.Version = r.Built
	r.compareSettingsLocked("")
}

// KeepSaving calls Save at once, then regularly, and once more when the node stops.
func (r *Recorder) KeepSaving() {
	r.Save()
	for r.Pause(saveEvery) {
		r.Save()
	}
	r.Save()
}

// Save stores the timeline if it has changed. The catalog also calls it before a snapshot, because a restart does not
// apply the commands in a snapshot again, and so could not derive their events.
func (r *Recorder) Save() {
	r.fileMu.Lock()
	defer r.fileMu.Unlock()
	if fresh, _ := r.Timeline.Since(r.saved); len(fresh) == 0 {
		return
	}
	r.settingsMu.Lock()
	run := r.run
	r.settingsMu.Unlock()
	events, next := r.Timeline.Since(timeline.Cursor{})
	err := r.disk.Data.WriteTimeline((&timeline.File{Run: run, Events: events}).Encode())
	if err == nil {
		r.saved = next
	} else if !r.failing {
		r.Log.Warn("the timeline cannot be stored; the node keeps it in memory", zap.Error(err))
	}
	r.failing = err != nil
}
