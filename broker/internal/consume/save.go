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

// This file reads the consumers of a partition at its leader, for backups and mirrors. restore.go and mirror.go write
// them to the target, whose catalog then imports them.

// savePageBytes is the size at which a page is full.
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
	More      bool        // another page follows
	Removals  uint64      // rises with each erasure or removal; see erase.State.Revision
	Deletions uint64      `json:",omitempty"` // the second result of erase.State.Revision
	Consumed  offsets.Set `json:",omitempty"` // the records that were removed after acks; read before the consumers
}

// SavedConsumer is a consumer in the encoding of package saved.
type SavedConsumer struct {
	Name  string
	Scope scope.Consumer
	Data  []byte
}

// Save returns a page of the consumers of a partition whose names sort after the given one. It checks no permissions.
func (cs *Consumers) Save(ctx context.Context, st *catalog.Stream,
	partition uint32, after string) (page SavedPage, err error) {
	r := saveRequest{Stream: st.ID, Partition: partition, After: after, Stamp: StampOf(cs.Catalog.State())}
	err = cs.replicas.AtLeader(ctx, st, partition, peer.AskSave, r, &page)
	return page, err
}

// saveHere serves Save at the leader of the partition.
func (cs *Consumers) saveHere(ctx context.Context, r saveRequest) (page SavedPage, err error) {
	part, err := cs.replicas.FindLed(r.Stream, r.Partition)
	if err != nil {
		return page, err
	}
	if part.Confirm(ctx) != nil || cs.CatchUp(ctx, r.Stamp) != nil || Of(part).AwaitCatalog(ctx, "") != nil {
		return page, part.NotLeader()
	}
	page.Removals, page.Deletions = part.Erasures.Revision()
	page.Consumed = part.Erasures.Consumed()
	if part.Erasures.Unfinished() {
		cs.replicas.AwaitFollowers(ctx, []*replica.Partition{part}) // a backup may read from a follower
	}
	p := Of(part)
	names, err := p.namesAfter(r.After)
	size := 0
	for _, name := range names {
		page.More = size >= savePageBytes
		if page.More {
			break
		}
		if c, subjects := p.savedConsumer(name); c != nil {
			data := c.Encode()
			page.Consumers = append(page.Consumers, SavedConsumer{Name: name, Scope: *subjects, Data: data})
			size += len(data)
		}
	}
	return page, err
}

// namesAfter returns the sorted names of the consumers that follow a name, including dormant ones.
func (p *Partition) namesAfter(after string) (names []string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.leads || p.inheriting {
		return nil, p.part.NotLeader()
	}
	for name := range p.state.Names() {
		if name > after {
			names = append(names, name)
		}
	}
	// A mirror needs the unmoved ones too: it may have the progress of a removed consumer with the same name.
	for d := range p.allUnmovedLocked {
		if d.Name > after {
			names = append(names, d.Name)
		}
	}
	slices.Sort(names)
	return names, nil
}

// savedConsumer returns a consumer in its saved form, and the subjects that it reads and writes. It returns nil if
// there is no such consumer.
func (p *Partition) savedConsumer(name string) (*saved.Consumer, *scope.Consumer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	st := p.part.Stream()
	c := p.progressLocked(name)
	if c == nil {
		return nil, nil
	}
	s := saved.Of(c)
	if s.PausedUntil <= nowMs() { // the pause has ended
		s.PausedUntil = 0
	}
	var settings struct{ Config struct{ Name string } }
	// If the settings of a NATS consumer are in the catalog, the saved consumer gets a copy of them.
	note := natsNote(st, c)
	if note != c.Note && json.Unmarshal([]byte(note), &settings) == nil {
		s.Note = settings.Config.Name + " " + note
	}
	return s, storedScope(st, c)
}
