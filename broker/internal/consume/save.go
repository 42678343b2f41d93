package consume

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/backup/saved"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/record/offsets"
)

// Backups and mirrors copy the consumers of a partition at its leader. The catalog imports them afterwards.

// savePageBytes is the size after which a page takes no further consumer.
const savePageBytes = 1 << 20

// saveRequest asks the leader of a partition for its consumers, in the order of their names.
type saveRequest struct {
	Stream    uint64
	Partition uint32
	After     string
	Stamp     Stamp `json:",omitzero"`
}

// SavedPage has consumers of one partition, for a backup.
type SavedPage struct {
	Consumers []SavedConsumer
	More      bool
	Removals  uint64      // see erase.State.Revision
	Deletions uint64      `json:",omitempty"`
	Consumed  offsets.Set `json:",omitempty"` // see erase.State.Consumed; read before the consumers
}

// SavedConsumer is a consumer in the encoding of package saved.
type SavedConsumer struct {
	Name  string
	Scope scope.Consumer
	Data  []byte
}

// Save returns the first consumers of a partition whose names follow after. It authorizes nothing.
func (cs *Consumers) Save(ctx context.Context, st *catalog.Stream, partition uint32, after string) (page SavedPage, err error) {
	err = cs.replicas.AtLeader(ctx, st, partition, peer.AskSave, saveRequest{st.ID, partition, after, StampOf(cs.Catalog.State())}, &page)
	return page, err
}

// saveHere answers peer.AskSave.
func (cs *Consumers) saveHere(ctx context.Context, r saveRequest) (page SavedPage, err error) {
	p, err := cs.replicas.FindLed(r.Stream, r.Partition)
	if err != nil {
		return page, err
	}
	if p.Confirm(ctx) != nil || cs.CatchUp(ctx, r.Stamp) != nil || Of(p).AwaitCatalog(ctx, "") != nil {
		return page, p.NotLeader()
	}
	page.Removals, page.Deletions = p.Erasures.Revision()
	page.Consumed = p.Erasures.Consumed()
	if p.Erasures.Unfinished() {
		cs.replicas.AwaitFollowers(ctx, []*replica.Partition{p}) // a backup may read there
	}
	a := Of(p)
	names, err := a.namesAfter(r.After)
	size := 0
	for _, name := range names {
		page.More = size >= savePageBytes
		if page.More {
			break
		}
		if c, uses := a.savedConsumer(name); c != nil {
			data := c.Encode()
			page.Consumers = append(page.Consumers, SavedConsumer{name, *uses, data})
			size += len(data)
		}
	}
	return page, err
}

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
	if s.PausedUntil <= nowMs() { // it has ended
		s.PausedUntil = 0
	}
	var settings struct{ Config struct{ Name string } }
	if note := natsNote(st, c); note != c.Note && json.Unmarshal([]byte(note), &settings) == nil { // it is in the catalog
		s.Note = settings.Config.Name + " " + note
	}
	return s, storedScope(st, c)
}
