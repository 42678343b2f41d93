package nats

import (
	"context"
	"errors"
	"math"
	"net"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/external"
	"github.com/tidewire/tidewire/broker/internal/failures"
	"github.com/tidewire/tidewire/broker/internal/frontend/inside"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats"
	"github.com/tidewire/tidewire/broker/internal/memory"
	"github.com/tidewire/tidewire/broker/internal/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/quota"
	"github.com/tidewire/tidewire/broker/internal/roster"
	"github.com/tidewire/tidewire/broker/internal/streamrules"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/consumers"
	"github.com/tidewire/tidewire/internal/importnames"
	"github.com/tidewire/tidewire/internal/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// adapter gives a Node the features that the server needs. It has no quotas, no audit log and no memory limit.
type adapter struct {
	Node
	name   string
	memory *memory.Memory
	rules  streamrules.Streams
}

func (a *adapter) Shared() (*memory.Memory, *roster.Roster, *quota.Book, *failures.Book) {
	return a.memory, new(roster.Roster), new(quota.Book), new(failures.Book)
}

func (a *adapter) As(id auth.Identity) nats.Caller                                 { return caller{a.Node, a.Rights(id), id} }
func (a *adapter) LastingRights(id auth.Identity) nats.Rights                      { return a.Rights(id) }
func (*adapter) Announced() (cluster, inside, outside string)                      { return "", "", "" }
func (a *adapter) Version() uint64                                                 { return a.Catalog().CurrentAccess().Version }
func (*adapter) HeardVersion(uint64)                                               {}
func (*adapter) CatchUp() error                                                    { return nil }
func (*adapter) Outside(net.Addr) bool                                             { return false }
func (*adapter) StoreEvent(context.Context, string, []byte, wire.ID) (bool, error) { return false, nil }
func (*adapter) CountConsumers(context.Context, *cluster.Stream) (int, error) {
	return 0, errors.ErrUnsupported
}

func (a *adapter) Publishers() *inside.Pool {
	return &inside.Pool{State: &a.memory.State, PerHost: true,
		Connect: func(ctx context.Context, id auth.Identity, _ inside.Use) (*client.Client, error) {
			return a.Connect(ctx, id)
		}}
}

func (a *adapter) Note(ctx context.Context, stream string, notes cluster.Notes) (*cluster.Stream, error) {
	return a.UpdateStream(ctx, stream, cluster.StreamUpdate{Notes: notes})
}

func (a *adapter) Limits() nats.Limits                 { return nats.Limits(a.Node.Limits()) }
func (a *adapter) MaxPayload() int                     { return 0 }
func (a *adapter) Closed(why nats.Cause)               { a.Node.Closed(Cause(why)) }
func (a *adapter) Rights(id auth.Identity) nats.Rights { return nats.Rights(a.Node.Rights(id)) }

func (a *adapter) Replicas(st *cluster.Stream) (all []nats.Replica) {
	node, ok := a.Node.(interface {
		Replicas(*cluster.Stream) []Replica
	})
	if !ok {
		return []nats.Replica{{Name: a.name, Leads: true}}
	}
	for _, r := range node.Replicas(st) {
		all = append(all, nats.Replica(r))
	}
	return all
}

func (a *adapter) Log(stream uint64, partition uint32) (nats.Log, error) {
	log, err := a.Node.Log(stream, partition)
	if err != nil {
		return nil, err
	}
	erasing, ok := log.(ErasingLog)
	if !ok {
		erasing = noErasures{}
	}
	return logAdapter{log, erasing, &a.rules}, nil
}

// caller is a Node for one client. The server has authorized the client.
type caller struct {
	Node
	may nats.Rights
	id  auth.Identity
}

func (c caller) ToStore() auth.Identity                                    { return c.id }
func (caller) Acted(auth.Action, string, string, error)                    {}
func (caller) Reserve(context.Context, auth.Limit, string) (func(), error) { return func() {}, nil }
func (caller) Remove(uint64, string, string, offsets.Set, bool) error      { return jsapi.ErrNoDelete }

func (c caller) Sees() func(*cluster.Stream) bool {
	return func(st *cluster.Stream) bool {
		return c.may == nil || c.may(auth.Describe, st.Name, st.AllSubjects()...) == nil
	}
}

func (c caller) Erase(stream uint64, filter string, below uint64) error {
	log, err := c.Log(stream, 0)
	if err != nil {
		return err
	}
	if filter == "" {
		return log.DeleteBelow(below)
	}
	return log.Erase(filter, below)
}

type noErasures struct{}

func (noErasures) Erasures() uint64  { return 0 }
func (noErasures) ExpiryTime() int64 { return 0 }

// logAdapter gives a Log the features that the server needs. It removes no single records, and the settings of its
// consumers are in the catalog.
type logAdapter struct {
	Log
	ErasingLog
	rules *streamrules.Streams
}

func (l logAdapter) Rules() *streamrules.Stream            { return l.rules.Of(l) }
func (l logAdapter) ConsumerStore() external.ConsumerStore { return l }
func (logAdapter) CatchUp(context.Context) error           { return nil }
func (logAdapter) CommittedBefore(time.Time) uint64        { return 0 }
func (logAdapter) InStore(uint64) bool                     { return false }
func (logAdapter) Skipped() offsets.Skipped                { return nil }
func (l logAdapter) Missed(start, end uint64) uint64       { return l.Skipped().Records(start, end) }
func (logAdapter) HasGaps() bool                           { return true }
func (logAdapter) Term() uint64                            { return 0 }
func (logAdapter) Now() (time.Time, bool)                  { return time.Now(), false }
func (logAdapter) StoredAt(_ uint64, stamp, _ int64) int64 { return stamp }
func (logAdapter) AgedBelow(time.Duration) uint64          { return 0 }
func (logAdapter) FollowRemovals(func(offsets.Set)) func() { return func() {} }
func (logAdapter) Removes() bool                           { return false }
func (logAdapter) Remove(offsets.Set) error                { return nil }
func (logAdapter) Consume(offsets.Set) error               { return nil }
func (logAdapter) MoveStart(uint64) error                  { return nil }
func (logAdapter) Free(_, _ uint64) error                  { return nil }

// Consumers returns one that needs every record, because a Log cannot list its consumers.
func (logAdapter) Consumers() []streamrules.Consumer {
	return []streamrules.Consumer{{Filters: []string{">"}, Left: offsets.Set{{End: math.MaxUint64}}}}
}

var errNoNotes = errors.New("this node cannot store that with a consumer")

func (logAdapter) Claim(string) func()                                { return func() {} }
func (logAdapter) Watch(string, *atomic.Pointer[external.Use]) func() { return func() {} }
func (logAdapter) TakesNotes() error                                  { return errNoNotes }
func (logAdapter) Store(string, uint64, *external.Progress) error     { return errNoNotes }
func (logAdapter) Restart(string, uint64, uint64) (uint64, error)     { return 0, errNoNotes }

func (logAdapter) Keep(string, uint64, uint64, *wire.ConsumerConfig, string) (uint64, error) {
	return 0, errNoNotes
}

func (l logAdapter) Kept(name string) (external.Kept, bool) {
	c, ok := l.Consumer(name)
	return external.Kept{Kind: wire.KindQueue, ID: c.ID, From: c.From, To: c.To, Open: c.Open,
		Untold: consumers.Range{Start: c.Untold.Start, End: c.Untold.End}}, ok
}

func (l logAdapter) Notes() map[string]string {
	notes := make(map[string]string)
	for _, name := range jsapi.KeptConsumers(l.Stream()) {
		notes[importnames.ConsumerName(l.Stream().Name, name)] = ""
	}
	return notes
}

func (l logAdapter) StoreLoss(name string, id uint64, lost consumers.Range, count, told uint64) error {
	if log, ok := l.Log.(LossLog); ok {
		return log.Lose(name, id, Loss{lost.Start, lost.End, count}, told)
	}
	return nil
}

func (l logAdapter) At(offset uint64, visit func(*nats.Record)) (bool, error) {
	return l.Log.At(offset, func(r *Record) { visit((*nats.Record)(r)) })
}

// AtWithin knows no limit, because a Log cannot tell the size of a record in advance.
func (l logAdapter) AtWithin(offset uint64, _ int, visit func(*nats.Record)) (bool, error) {
	return l.At(offset, visit)
}

func (l logAdapter) Reader(from uint64) nats.Reader { return readerAdapter{l.Log.Reader(from)} }

type readerAdapter struct{ Reader }

func (readerAdapter) Allow(int) {}

func (r readerAdapter) Next(visit func(*nats.Record)) (uint64, error) {
	return r.Reader.Next(func(rec *Record) { visit((*nats.Record)(rec)) })
}
