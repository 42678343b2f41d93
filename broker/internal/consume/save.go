package consume

import (
	"context"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/record/offsets"
)

// Saver saves and restores consumers at the leaders.
type Saver struct {
	*env.Env
	replicas  *replica.Replicas
	consumers *Consumers
	rulesOf   func(*replica.Partition) *streamrules.Stream
}

// NewSaver returns the Saver of a node.
func NewSaver(cs *Consumers, ps *peer.Peers, rs *replica.Replicas, rulesOf func(*replica.Partition) *streamrules.Stream) *Saver {
	s := &Saver{Env: cs.Env, replicas: rs, consumers: cs, rulesOf: rulesOf}
	peer.Handle(ps, peer.AskSave, s.saveHere)
	peer.Handle(ps, peer.AskRestoreConsumer, s.restoreHere)
	peer.Handle(ps, peer.AskMirrorConsumers, s.mirrorHere)
	return s
}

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
func (s *Saver) Save(ctx context.Context, st *catalog.Stream, partition uint32, after string) (page SavedPage, err error) {
	err = s.replicas.AtLeader(ctx, st, partition, peer.AskSave, saveRequest{st.ID, partition, after, StampOf(s.Catalog.State())}, &page)
	return page, err
}

// saveHere answers peer.AskSave.
func (s *Saver) saveHere(ctx context.Context, r saveRequest) (page SavedPage, err error) {
	p, err := s.replicas.FindLed(r.Stream, r.Partition)
	if err != nil {
		return page, err
	}
	if p.Confirm(ctx) != nil || s.consumers.CatchUp(ctx, r.Stamp) != nil || Of(p).AwaitCatalog(ctx, "") != nil {
		return page, p.NotLeader()
	}
	page.Removals, page.Deletions = p.Erasures.Revision()
	page.Consumed = p.Erasures.Consumed()
	if p.Erasures.Unfinished() {
		s.replicas.AwaitFollowers(ctx, []*replica.Partition{p}) // a backup may read there
	}
	a := Of(p)
	names, err := a.NamesAfter(r.After)
	size := 0
	for _, name := range names {
		page.More = size >= savePageBytes
		if page.More {
			break
		}
		if c, uses := a.Saved(name); c != nil {
			data := c.Encode()
			page.Consumers = append(page.Consumers, SavedConsumer{name, *uses, data})
			size += len(data)
		}
	}
	return page, err
}
