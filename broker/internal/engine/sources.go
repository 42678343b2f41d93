package engine

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/internal/sources"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// A record may name a source (package sources). This file decides whether its client may do that: a client that names a
// source can make the partition take later records of that source for repetitions.

// HasSources reports whether the cluster stores sources. Until it does, only the ids of records count.
func HasSources(state *catalog.State) bool { return state.Format == catalog.NewestFormat }

const (
	// maxNamedSources is how many decisions about sources a producer keeps.
	maxNamedSources = 1 << 12
	// unknownSourceRetry is how long a client waits while the node makes sure that a consumer does not exist.
	unknownSourceRetry = 10 * time.Millisecond
)

// namedSources has a producer's decisions about the sources that its client has named.
type namedSources struct {
	// allowed is valid for this state of the catalog and these ACLs.
	allowed map[wire.Source]sources.Ref
	state   *catalog.State
	rules   *access.Rules

	// A consumer that the node does not know may be new. So the node catches up with the catalog first.
	unknown    map[wire.Source]bool // true: the node has caught up since the client first named it
	confirming wire.Source          // the source for which it is catching up
	confirmed  chan error           // gets the result of that
}

// sourcesOf returns Batch.Sources for a batch with these conditions. The result is valid until the next use of w. It has
// a zero Ref for a consumer that does not exist, because the source has ended with the consumer.
func (p *Producer) sourcesOf(w *Workspace, c *wire.Conditions) ([]sources.Ref, error) {
	state := p.engine.Catalog.State()
	if c == nil || len(c.Sources) == 0 || !HasSources(state) {
		return nil, nil
	}
	named := &p.named
	if rules := p.engine.guard.Rules(); named.state != state || named.rules != rules || len(named.allowed) >= maxNamedSources {
		named.allowed = make(map[wire.Source]sources.Ref)
		named.state = state
		named.rules = rules
	}
	w.sources = w.sources[:0]
	for i, s := range c.Sources {
		ref, decided := named.allowed[s]
		if !decided {
			var err error
			ref, err = p.decideSource(state, s)
			if err != nil {
				return nil, refuseSource(c, i, err)
			}
			named.allowed[s] = ref
		}
		w.sources = append(w.sources, ref)
	}
	return w.sources, nil
}

// refuseSource returns an error that refuses only the records with the source at an index.
func refuseSource(c *wire.Conditions, index int, err error) error {
	refusal := env.ToWire(err)
	if refusal == nil || refusal.Retriable() {
		return err
	}
	var records []uint32
	for i, o := range c.Origins {
		if int(o.Source) == index+1 {
			records = append(records, uint32(i))
		}
	}
	refusal = new(*refusal)
	refusal.Records = wire.Bitmap(records)
	return refusal
}

// decideSource returns the Ref of a source, or an error if the client may not name it.
func (p *Producer) decideSource(state *catalog.State, s wire.Source) (sources.Ref, error) {
	caller := p.gate.caller
	if s.Import != (wire.ID{}) {
		key, err := caller.importKey(p.part.Stream(), s)
		return sources.Ref{Key: key}, err
	}
	st, c := consumerOf(state, s)
	if c == nil {
		return sources.Ref{}, p.awaitCatalog(s)
	}
	key := sources.Key{Consumer: s.Consumer, Stream: st.Name, Partition: s.Partition}
	err := scope.Authorize(caller.MayIndirectly, s.Consumer, c, nil)
	return sources.Ref{Key: key, Generation: s.Generation}, err
}

// consumerOf returns the stream of a source and the scope of its consumer, or nil if the catalog lacks either.
func consumerOf(state *catalog.State, s wire.Source) (*catalog.Stream, *scope.Consumer) {
	st := state.Streams[s.Stream]
	if st == nil || state.Stream(st.Name) != st || int(s.Partition) >= len(st.Partitions) {
		return nil, nil
	}
	c, _ := scopeOfSource(state, sources.Key{Consumer: s.Consumer, Stream: st.Name})
	return st, c
}

// CouldName predicts whether the stream of a subject accepts a source from the client without a refusal or a delay. It
// writes nothing to the audit log.
func (c *Caller) CouldName(subject string, s wire.Source) bool {
	state := c.engine.Catalog.State()
	if s.Import != (wire.ID{}) {
		return state.StreamOf(s.Subject) == state.StreamOf(subject) && c.Could(auth.Publish, "", s.Subject)
	}
	_, uses := consumerOf(state, s)
	return uses != nil && scope.Authorize(c.MayUnaudited, s.Consumer, uses, nil) == nil
}

// awaitCatalog returns nil if the node has caught up with the catalog since the client first named a source. Otherwise
// it starts that, and returns a retriable error.
func (p *Producer) awaitCatalog(s wire.Source) error {
	named := &p.named
	if !p.engine.Clustered || named.unknown[s] {
		return nil
	}
	select {
	case err := <-named.confirmed:
		named.confirmed = nil
		if named.unknown == nil || len(named.unknown) >= maxNamedSources {
			named.unknown = make(map[wire.Source]bool)
		}
		named.unknown[named.confirming] = err == nil
		// The caller read its state of the catalog before the node had caught up, so the next attempt decides.
	default:
		if named.confirmed == nil {
			confirmed := make(chan error, 1)
			named.confirmed = confirmed
			named.confirming = s
			p.engine.Requests.Go(func() { confirmed <- p.engine.ConfirmCatalog(p.engine.Ctx) })
		}
	}
	return &raft.UndecidedError{RetryAfter: unknownSourceRetry}
}

// Import serves IMPORT. It must not be called on an event loop.
func (c *Caller) Import(ctx context.Context, m *wire.Import) (answer wire.Imported, err error) {
	en := c.engine
	part, err := c.Find(m.Stream, m.Partition)
	if err != nil {
		return answer, err
	}
	if !HasSources(en.Catalog.State()) && en.Clustered { // the format may have begun a moment ago
		if err := en.ConfirmCatalog(ctx); err != nil {
			return answer, err
		}
	}
	if !HasSources(en.Catalog.State()) {
		return answer, &wire.Error{Code: wire.CodeUnsupported, Message: fmt.Sprintf(
			"the cluster remembers imports from data format %d on: see `tidewire cluster status`", catalog.NewestFormat)}
	}
	if err := part.CheckLeads(); err != nil {
		return answer, err
	}
	key, err := c.importKey(en.LatestOf(part), m.Source)
	if err != nil {
		return answer, err
	}
	if part.Confirm(ctx) != nil {
		return answer, part.NotLeader()
	}
	var span offsets.Range
	read := func(t *sources.Table) {
		answer = t.Imported(key, m.From)
		span = t.Span(key)
	}
	part.Raft.ReadSources(read)
	if m.Finished == 0 { // the client is about to skip what the answer calls stored
		if err := refuseLostImport(en.LatestOf(part), m.Partition, span); err != nil {
			return wire.Imported{}, err
		}
	}
	if m.Finished <= answer.Finished {
		return answer, nil
	}
	if err := cmp.Or(en.writable(part), en.LatestOf(part).RefusesRecords()); err != nil {
		return answer, err
	}
	err = part.Raft.ChangeSources(sources.Finish(key, m.Finished, m.Digest, part.High()))
	part.Raft.ReadSources(read)
	return answer, err
}

// refuseLostImport returns an error if corruption has destroyed records within the offsets of an import, because the
// partition cannot tell which sequences they had. A recovery needs no such check: it loses the import's progress
// together with the records.
func refuseLostImport(st *catalog.Stream, partition uint32, span offsets.Range) error {
	for _, l := range st.Partitions[partition].Losses {
		if !l.Skipped() && max(l.Start, span.Start) < min(l.End, span.End) {
			return &wire.Error{Code: wire.CodeDataLoss, Value: l.End, Stream: st.Name, Message: fmt.Sprintf(
				"the offsets %d to %d of %s/%d are lost, and may have had records of this import: "+
					"publish the missing ones under another id", l.Start, l.End-1, st.Name, partition)}
		}
	}
	return nil
}

// importKey returns the key of an import in a stream, or an error if the client may not name it. Like an id, an import
// is scoped to its subject, so that a client cannot disturb the imports of subjects that it may not publish.
func (c *Caller) importKey(st *catalog.Stream, s wire.Source) (sources.Key, error) {
	if err := c.May(auth.Publish, "", s.Subject); err != nil {
		return sources.Key{}, err
	}
	if !st.MayHave(s.Subject) {
		return sources.Key{}, &wire.Error{Code: wire.CodeSubjectMismatch, Subject: s.Subject,
			Message: fmt.Sprintf("stream %q does not capture %q, the subject of the import", st.Name, s.Subject)}
	}
	return sources.Key{Import: wire.IDOf(string(s.Import[:]) + s.Subject)}, nil
}
