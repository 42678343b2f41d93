package natsport

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats"
	"github.com/tidewire/tidewire/broker/internal/streamrules"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/offsets"
)

var _ streamrules.Store = natsLog{}

// Now implements streamrules.Store.
func (l natsLog) Now() (now time.Time, trusted bool) { return l.np.engine.Jobs().Now() }

// StoredAt implements streamrules.Store.
func (l natsLog) StoredAt(offset uint64, stamp, now int64) int64 {
	return l.p.StoredBy(offset, stamp, now)
}

// AgedBelow implements streamrules.Store.
func (l natsLog) AgedBelow(age time.Duration) uint64 { return l.p.AgedBelow(age) }

// FollowRemovals implements streamrules.Store.
func (l natsLog) FollowRemovals(tell func(offsets.Set)) (stop func()) {
	return l.p.FollowRemovals(tell)
}

// Removes implements streamrules.Store.
func (l natsLog) Removes() bool {
	return !l.p.Tiered() && l.np.Catalog.State().AllRead(cluster.FormatRemovals) == nil
}

// Remove implements streamrules.Store.
func (l natsLog) Remove(records offsets.Set) error { return l.p.Remove(records, false) }

// MoveStart implements streamrules.Store.
func (l natsLog) MoveStart(to uint64) error { return l.np.engine.Jobs().MoveStart(l.p, to) }

// Free implements streamrules.Store.
func (l natsLog) Free(lost, oldest uint64) error {
	return l.np.engine.Jobs().Free(l.p, lost, oldest)
}

// Retain implements streamrules.Store.
func (l natsLog) Retain() { l.np.engine.Jobs().RetainOnDisk(l.p) }

// Consumers implements streamrules.Store.
func (l natsLog) Consumers() []streamrules.Consumer { return consume.Of(l.p).Needs() }

// Publish implements streamrules.Store.
func (l natsLog) Publish(ctx context.Context, batch []byte, end uint64) (stored bool, err error) {
	return l.np.engine.PublishUnlessNewer(ctx, l.p, batch, end)
}

// RemoveAs takes records from the log for the client; see engine.Caller.Remove.
func (l callerLog) RemoveAs(filter, what string, records offsets.Set, erase bool) error {
	return l.client.caller().Remove(l.np.Ctx, l.p, filter, what, records, erase)
}

// Settle is upkeep.Jobs.Settle.
func (np *Port) Settle(st *cluster.Stream) error {
	if p := np.natsReady.Load(); p != nil {
		return p.server.Settle(st)
	}
	return errors.New("the node is starting")
}

// Replicas tells package nats which nodes have a stream. Only its leader knows how far the others are.
func (a natsNode) Replicas(st *cluster.Stream) (all []nats.Replica) {
	np := a.np
	address, here := np.replicas.LeaderOf(st.ID)
	if !np.Clustered {
		return []nats.Replica{{Name: natsName(np.Identity.Node), Leads: true, Up: true}}
	}
	p, _ := np.replicas.FindLed(st.ID, 0)
	for _, id := range st.Partitions[0].Nodes {
		r := nats.Replica{Name: natsName(id), Leads: here, Up: true}
		if m := np.Catalog.State().Nodes[id]; id != np.Identity.Node {
			if r.Up = m != nil && np.peers.IsUp(m.Server()); m != nil && p != nil {
				r.Lag = p.LagOf(m.Server())
			}
			r.Leads = r.Up && !here && np.peers.AddressOfServer(m.Server()) == address
		}
		all = append(all, r)
	}
	return all
}

// natsName is the name of a node for clients of NATS.
func natsName(node uint64) string { return fmt.Sprintf("tidewire-%d", node) }
