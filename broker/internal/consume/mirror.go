package consume

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/internal/backup/saved"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// A mirror gets copies of the consumers of its source periodically. No client uses the consumers of a standby stream,
// so each copy replaces the previous one. Clients may use those of any other mirror, so there a copy only adds acks.

// MirrorRequest asks the leader of a mirror's partition to store consumers of its source.
type MirrorRequest struct {
	Stream    uint64
	Partition uint32
	Revision  *uint64  `json:",omitempty"` // that the stream must have
	Consumers [][]byte `json:",omitempty"` // in the encoding of package saved; MayRestore has allowed each

	Compare  bool        `json:",omitempty"` // Names lists all consumers of the source: report the others
	Names    []string    `json:",omitempty"`
	Consumed offsets.Set `json:",omitempty"` // with Compare: the records that the source has removed after acks
	// The leader does not know the client's permissions. So it first only reports the consumers that it would remove or
	// replace, and the sender lists those that the client may change in its next request.
	//
	// Remove has consumers from MirrorOutcome.Others that the client may remove. The leader keeps those whose scope
	// (their subjects) has changed since.
	Remove []OtherConsumer `json:",omitempty"`
	// Replace has consumers from MirrorOutcome.InTheWay that the client may change.
	Replace []OtherConsumer `json:",omitempty"`
}

// MirrorOutcome answers MirrorRequest.
type MirrorOutcome struct {
	Refused  map[string]string `json:",omitempty"` // why a consumer was not stored, by name
	Ahead    []string          `json:",omitempty"` // the consumers that are further ahead in the mirror
	Others   []OtherConsumer   `json:",omitempty"` // with Compare: the consumers that the source lacks
	InTheWay []OtherConsumer   `json:",omitempty"` // these have another scope than their copies, and stay unchanged
	Err      *wire.Error       `json:",omitempty"`
}

// OtherConsumer is a consumer that the source lacks.
type OtherConsumer struct {
	Name    string
	Scope   scope.Consumer
	Expires bool `json:",omitempty"`
}

// mirrorAtOnce is how many consumers of a partition can share an entry of its log.
const mirrorAtOnce = 64

// Mirror sends the request to the leader of the mirror's partition.
func (cs *Consumers) Mirror(ctx context.Context, st *catalog.Stream, r *MirrorRequest) (out MirrorOutcome, err error) {
	err = cs.replicas.AtLeader(ctx, st, r.Partition, peer.AskMirrorConsumers, r, &out)
	if err == nil && out.Err != nil {
		err = out.Err
	}
	return out, err
}

// mirroring is the state of one MirrorRequest at the leader.
type mirroring struct {
	*MirrorRequest
	node *Consumers
	part *replica.Partition

	mu  sync.Mutex // guards out
	out MirrorOutcome
}

// mirrorHere serves Mirror at the leader.
func (cs *Consumers) mirrorHere(ctx context.Context, r MirrorRequest) (MirrorOutcome, error) {
	p, err := cs.replicas.FindLed(r.Stream, r.Partition)
	if err != nil {
		return MirrorOutcome{}, err
	}
	m := &mirroring{node: cs, MirrorRequest: &r, part: p, out: MirrorOutcome{Refused: make(map[string]string)}}
	// This node's catalog may only be behind the sender's, so it catches up before run refuses the request.
	if m.checkCurrent() != nil && cs.replicas.CatchUp(ctx, r.Stream) != nil {
		return MirrorOutcome{}, p.NotLeader()
	}
	if p.Confirm(ctx) != nil { // the high watermark must cover all copied records
		return MirrorOutcome{}, p.NotLeader()
	}
	if err := m.run(); err != nil {
		m.out.Err = cs.WireError(err)
	}
	return m.out, nil
}

// checkCurrent returns an error unless the stream is still the mirror that the request is meant for.
func (m *mirroring) checkCurrent() error {
	switch st := m.part.Stream(); {
	case st.Mirror == nil:
		return &wire.Error{Code: wire.CodeUnsupported, Message: fmt.Sprintf("stream %q is no mirror", st.Name)}
	case m.Revision != nil && *m.Revision != st.Revision:
		return ErrMirrorChanged(st)
	}
	return nil
}

// ErrMirrorChanged refuses consumers that were saved before the last change of their mirror.
func ErrMirrorChanged(st *catalog.Stream) error {
	return &wire.Error{Code: wire.CodeUndecided, Bits: wire.ErrorRetriable,
		Message: fmt.Sprintf("stream %q has changed since its consumers were saved: save them again", st.Name)}
}

// run removes and stores the consumers of the request. With Compare, it then lists those that the source lacks.
func (m *mirroring) run() error {
	if err := m.checkCurrent(); err != nil {
		return err
	}
	var all errgroup.Group
	all.SetLimit(mirrorAtOnce)
	for _, other := range m.Remove {
		all.Go(func() error { return m.remove(other) })
	}
	for _, data := range m.Consumers {
		all.Go(func() error { return m.node.Guarded(func() error { return m.store(data) }) })
	}
	if err := all.Wait(); err != nil || !m.Compare {
		return err
	}
	p := Of(m.part)
	names, err := p.namesAfter("")
	slices.Sort(m.Names)
	for _, name := range names {
		if _, found := slices.BinarySearch(m.Names, name); found || !p.has(name) {
			continue
		}
		if c, uses := p.savedConsumer(name); c != nil {
			m.out.Others = append(m.out.Others, OtherConsumer{Name: name, Scope: *uses, Expires: c.Config.Expire != 0})
		}
	}
	if err != nil || len(m.Consumed) == 0 || !streamrules.RulesOf(m.part.Stream()).Follows() {
		return err
	}
	// Leave out offsets beyond the end of the mirror: after a promotion, other records get them.
	beyond := offsets.Set{{Start: m.part.High(), End: math.MaxUint64}}
	return m.node.RulesOf(m.part).Follow(m.Consumed.Without(beyond).Without(m.part.Erasures.Consumed()), m.Names)
}

// remove removes a consumer from a standby stream, unless its scope has changed.
func (m *mirroring) remove(other OtherConsumer) error {
	p := Of(m.part)
	defer p.Claim(other.Name)()
	if c, uses := p.savedConsumer(other.Name); c == nil || !uses.Equal(other.Scope) || !m.part.Stream().Standby() {
		return nil
	}
	return m.edit(other.Name, func(now *consumers.Consumer, out *consumers.Commands) { out.Remove(now.ID) })
}

// edit changes a consumer, unless the mirror was promoted or changed meanwhile.
func (m *mirroring) edit(name string, add func(*consumers.Consumer, *consumers.Commands)) error {
	var outdated error
	err := Of(m.part).edit(name, func(now *consumers.Consumer, out *consumers.Commands) {
		outdated = m.checkCurrent()
		if outdated == nil {
			add(now, out)
		}
	})
	return cmp.Or(err, outdated)
}

// store creates, replaces or merges one consumer from its saved form.
func (m *mirroring) store(data []byte) error {
	copied, err := decodeBelow(data, m.part.High())
	if err != nil {
		return err
	}
	if err := fitsRestored(nil, copied, m.part.Skipped()); err != nil {
		m.refuse(copied.Name, m.node.WireError(err).Message)
		return nil
	}
	p := Of(m.part)
	standby := m.part.Stream().Standby()
	// If the stream removes acked records, the mirror's log may start later than the source's, because its segments end
	// at other offsets. That is no loss.
	if standby && streamrules.RulesOf(m.part.Stream()).Follows() {
		copied.Floor = max(copied.Floor, m.part.Start())
	}
	// This is deferred first, so it runs after the lock on the name is released: the NATS front end may wait for that
	// lock.
	if copied.Note != "" && !standby {
		defer m.node.OnConsumerChange(m.Stream, copied.Name)
	}
	defer p.Claim(copied.Name)()
	switch existing, existingScope := p.savedConsumer(copied.Name); {
	case existing != nil && !m.mayReplace(*existingScope, copied):
		// The sender has to authorize the client for the existing consumer, and then asks again.
		return nil
	case !p.has(copied.Name):
		var outdated error
		err = cmp.Or(p.Command(func(out *consumers.Commands) {
			outdated = m.checkCurrent()
			if outdated == nil {
				copied.Create(out)
			}
		}), outdated)
	case copied.Same(*existing):
		return nil
	case !standby:
		// Clients may use the consumer here, so replacing it would drop their acks.
		return m.merge(copied, existing)
	case !p.hasReopened(copied.Name) && copied.Extends(existing): // the copy only has more progress
		return m.edit(copied.Name, copied.Follow)
	default:
		// The copy has been changed or moved back at the source. Progress cannot be taken away, so create it again.
		// That also drops what a redrive has reopened before the stream became a standby, which Follow would not finish.
		err = m.edit(copied.Name, func(now *consumers.Consumer, out *consumers.Commands) {
			out.Remove(now.ID)
			copied.Create(out)
		})
	}
	if err != nil {
		return err
	}
	return p.edit(copied.Name, copied.Follow) // also after a promotion, because the consumer has only its floor so far
}

// mayReplace reports whether the client is authorized to change the existing consumer with the name of c. If not, it
// adds that consumer to InTheWay, so that the sender can check the client's permissions for it.
func (m *mirroring) mayReplace(existingScope scope.Consumer, c *saved.Consumer) bool {
	authorized := func(o OtherConsumer) bool { return o.Name == c.Name && o.Scope.Equal(existingScope) }
	if existingScope.Equal(*savedScope(m.part.Stream(), c)) || slices.ContainsFunc(m.Replace, authorized) {
		return true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.out.InTheWay = append(m.out.InTheWay, OtherConsumer{Name: c.Name, Scope: existingScope})
	return false
}

// merge adds the progress of a copied consumer to an existing one that clients may use. It never moves that one back.
func (m *mirroring) merge(copied, existing *saved.Consumer) error {
	p := Of(m.part)
	copied.RemoveFailed(existing.Ended()) // a job that has ended here does not become a failed one
	switch {
	case existing.Config.Kind != copied.Config.Kind || (existing.Note == "") != (copied.Note == ""):
		m.refuse(copied.Name, "another kind of consumer has its name here")
		return nil
	case existing.Floor > copied.Floor:
		copied.Mark = "" // the counters of a NATS consumer must not go back
		m.mu.Lock()
		m.out.Ahead = append(m.out.Ahead, copied.Name)
		m.mu.Unlock()
	case existing.Floor < copied.Floor:
		if err := p.passBelow(copied); err != nil {
			return err
		}
	}
	return m.edit(copied.Name, func(now *consumers.Consumer, out *consumers.Commands) {
		if copied.Note != existing.Note {
			out.ConfigureNoted(copied.Name, copied.Floor, &copied.Config, copied.Note)
		}
		copied.RemoveFailed(saved.Reopened(now)) // a redrive in the mirror stays in effect
		copied.Follow(now, out)
	})
}

func (m *mirroring) refuse(name, why string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.out.Refused[name] = why
}

// hasReopened reports whether a consumer has records that a redrive has reopened.
func (p *Partition) hasReopened(name string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.state.Progress(name)
	return c != nil && len(c.Reopened(0, 1)) > 0
}

// passBelow gives a consumer the failed jobs of its copy, and marks its records below the copy's floor as processed,
// even if it has members. It spares the records that a redrive has reopened here.
func (p *Partition) passBelow(copied *saved.Consumer) error {
	return p.edit(copied.Name, func(c *consumers.Consumer, out *consumers.Commands) {
		reopened := saved.Reopened(c)
		copied.RemoveFailed(reopened)
		copied.AdvanceFailed(c, out)
		var unfinished []consumers.Range
		for _, r := range (offsets.Set{{End: copied.Floor}}).Without(reopened) {
			if c.Next(r.Start) < r.End {
				unfinished = append(unfinished, consumers.Range(r))
			}
		}
		if len(unfinished) > 0 {
			p.countLostOnMoveLocked(c, p.part.Start())
			p.skipLocked(c, unfinished...)
		}
	})
}
