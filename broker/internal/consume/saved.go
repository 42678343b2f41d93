package consume

import (
	"encoding/json"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/internal/backup/saved"
	"github.com/tidewire/tidewire/internal/consumers"
)

// namesAfter returns the sorted names of the consumers that follow a name, including dormant ones.
func (a *Partition) namesAfter(after string) (names []string, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.leads || a.inheriting {
		return nil, a.part.NotLeader()
	}
	for name := range a.state.Names() {
		if name > after {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names, nil
}

// savedConsumer returns a consumer with its scope, or nil.
func (a *Partition) savedConsumer(name string) (*saved.Consumer, *scope.Consumer) {
	a.mu.Lock()
	defer a.mu.Unlock()
	st := a.part.Stream()
	c := a.state.Progress(name)
	if c == nil {
		return nil, nil
	}
	s := saved.Of(c)
	if s.PausedUntil <= nowMs() { // older builds cannot read a backup with a pause
		s.PausedUntil = 0
	}
	var settings struct{ Config struct{ Name string } }
	if note := doorNote(st, c); note != c.Note && json.Unmarshal([]byte(note), &settings) == nil { // it is in the catalog
		s.Note = settings.Config.Name + " " + note
	}
	return s, storedScope(st, c)
}

// passBelow finishes the records of a consumer below an offset, also if it has members.
func (a *Partition) passBelow(name string, to uint64) error {
	return a.edit(name, func(c *consumers.Consumer, _ *consumers.Commands) { a.seekLocked(c, a.part.Start(), to, true) })
}

// removeAll removes all consumers from a partition that is being restored.
func (a *Partition) removeAll() error {
	return a.Command(func(out *consumers.Commands) {
		for _, c := range a.state.Consumers() {
			out.Remove(c.ID)
		}
	})
}
