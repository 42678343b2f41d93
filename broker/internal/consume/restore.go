package consume

import (
	"context"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/consume/external"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/backup/saved"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// A stream gets its consumers from a backup after its records. Until the restore ends, no client can use a consumer
// there, and none expires. Otherwise a worker that starts early would get jobs whose acks are not restored yet.

// restoreRequest asks the leader of a partition to add a consumer, or to remove all.
type restoreRequest struct {
	Stream    uint64
	Partition uint32
	Consumer  []byte `json:",omitempty"`
	RemoveAll bool   `json:",omitempty"`
}

// MayRestore returns an error unless the client could have created this consumer in the stream.
func (cs *Consumers) MayRestore(ctx context.Context, st *catalog.Stream, c *saved.Consumer, who Applicant) error {
	if err := validRestored(c); err != nil {
		return err
	}
	if c.NeedsFailedJobs() {
		if err := cs.RequireFailedJobs(fmt.Sprintf("queue %q, which has failed jobs or discards them,", c.Name)); err != nil {
			return err
		}
	}
	if err := scope.Authorize(who.May, c.Name, nil, savedScope(st, c)); err != nil || c.Note != "" {
		return err
	}
	state := cs.Catalog.State()
	if table := state.Consumers; !c.Committed && table.Reading(c.Name, st.ForConsumers()) == nil {
		if err := table.CheckRoom(); err != nil {
			return err
		}
	}
	if !who.ByRules || who.ReadsAll {
		return nil
	}
	// The restored consumer may join one of another stream with its name, so the client must be allowed to use that.
	others, err := cs.Definer.Holders(ctx, st, &wire.Consume{Consumer: c.Name, Config: c.Config}, who)
	for i := 0; i < len(others) && err == nil; i++ {
		err = scope.Authorize(who.May, c.Name, ScopeOf(&others[i]), nil)
	}
	return err
}

// savedScope returns what a saved consumer would read and write in the stream.
func savedScope(st *catalog.Stream, c *saved.Consumer) *scope.Consumer {
	return storedScope(st, &consumers.Consumer{Name: c.Name, Config: c.Config, Note: c.Note})
}

// validRestored returns an error if a consumer from a backup has invalid settings.
func validRestored(c *saved.Consumer) error {
	known := c.Config.Kind == wire.KindPositions || c.Config.Kind == wire.KindQueue
	withinLimits := len(c.Config.Backoff) <= wire.MaxBackoff && len(c.Metadata) <= maxMetadataBytes
	longReason := func(why consumers.Reason) bool { return len(why.Text) > wire.MaxReason }
	withinLimits = withinLimits && !slices.ContainsFunc(c.Reasons, longReason)
	if !known || !withinLimits || len(c.Config.Filters) == 0 {
		return &wire.Error{Code: wire.CodeMalformed, Message: fmt.Sprintf("consumer %.128q has invalid settings", c.Name)}
	}
	return ValidSettings(c.Name, &c.Config)
}

// Restore adds a consumer to a partition of a stream that is being restored. The client has passed MayRestore.
func (cs *Consumers) Restore(ctx context.Context, st *catalog.Stream, partition uint32, c *saved.Consumer) error {
	return cs.askRestore(ctx, st, restoreRequest{Stream: st.ID, Partition: partition, Consumer: c.Encode()})
}

// RemoveRestored removes all consumers from a partition of a stream that is being restored.
func (cs *Consumers) RemoveRestored(ctx context.Context, st *catalog.Stream, partition uint32) error {
	return cs.askRestore(ctx, st, restoreRequest{Stream: st.ID, Partition: partition, RemoveAll: true})
}

// askRestore sends the request to the leader. It returns the error of the call, or else the leader's refusal.
func (cs *Consumers) askRestore(ctx context.Context, st *catalog.Stream, r restoreRequest) error {
	var refused *wire.Error
	err := cs.replicas.AtLeader(ctx, st, r.Partition, peer.AskRestoreConsumer, r, &refused)
	if err != nil || refused == nil {
		return err
	}
	return refused
}

// restoreHere serves a restoreRequest at the leader.
func (cs *Consumers) restoreHere(ctx context.Context, r restoreRequest) (refused *wire.Error, err error) {
	part, err := cs.replicas.FindLed(r.Stream, r.Partition)
	if err != nil {
		return nil, err
	}
	if part.Confirm(ctx) != nil { // the high watermark must cover all restored records
		return nil, part.NotLeader()
	}
	switch p := Of(part); {
	case !part.Stream().FromBackup():
		err = &wire.Error{Code: wire.CodeUnsupported, Message: fmt.Sprintf(
			"stream %q is not being restored: consumers can be restored only into a new stream", part.Stream().Name)}
	case r.RemoveAll:
		err = p.removeAll()
	default:
		err = restore(p, r.Consumer)
	}
	if err != nil {
		refused = cs.WireError(err)
	}
	return refused, nil
}

// decodeBelow decodes a saved consumer, and drops its progress at and beyond the offset end.
func decodeBelow(data []byte, end uint64) (*saved.Consumer, error) {
	c, err := saved.Decode(data)
	if err != nil {
		return nil, err
	}
	c.Truncate(end)
	if mark, ok := external.DecodeMark(c.Mark); ok {
		c.Mark = mark.Below(end).Encode()
	}
	return c, nil
}

// restore creates a saved consumer in the partition, unless it exists, and adds its progress.
func restore(p *Partition, data []byte) error {
	c, err := decodeBelow(data, p.Replica().High())
	if err != nil {
		return err
	}
	defer p.Claim(c.Name)()
	existing, _ := p.savedConsumer(c.Name)
	err = fitsRestored(existing, c, p.Replica().Skipped())
	if err == nil && existing == nil {
		err = p.Command(c.Create)
	}
	if err != nil {
		return err
	}
	return p.edit(c.Name, c.Advance)
}

// maxRestoredUnacked is how many unacked offsets a restored consumer may have below its last ack or delivery. The node
// lists them in memory (external.Stored), and a restored partition can have any number of offsets without a record.
const maxRestoredUnacked = 1 << 26

// fitsRestored returns an error if the progress of a restored consumer cannot be added to the existing one, which may
// be nil. skipped has the offsets that the partition has never used.
func fitsRestored(existing, restored *saved.Consumer, skipped offsets.Skipped) error {
	merged := *restored
	if existing != nil {
		sameSettings := existing.Config.Kind == restored.Config.Kind && Differences(&existing.Config, &restored.Config) == ""
		if !sameSettings || existing.Floor < restored.Start() {
			return &wire.Error{Code: wire.CodeConsumerExists, Message: fmt.Sprintf(
				"consumer %q exists, and differs from the backup", restored.Name)}
		}
		merged.Done = append(existing.Done, restored.Done...)
	}
	if unacked := merged.Unacked(skipped...); unacked > maxRestoredUnacked {
		return &wire.Error{Code: wire.CodeLimit, Value: maxRestoredUnacked, Message: fmt.Sprintf(
			"consumer %q has %d unacked offsets between its acks, limit %d", restored.Name, unacked, maxRestoredUnacked)}
	}
	return nil
}

// removeAll removes all consumers from a partition that is being restored.
func (p *Partition) removeAll() error {
	return p.Command(func(out *consumers.Commands) {
		for _, c := range p.state.Consumers() {
			out.Remove(c.ID)
		}
	})
}
