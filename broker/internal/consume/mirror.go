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

// A mirror gets the consumers of its source again and again. No client uses those of a standby stream, so each replaces
// the last one. Clients may use those of another mirror, so they only get more acks.

// MirrorRequest asks the leader of a partition to take consumers of its source.
type MirrorRequest struct {
	Stream    uint64
	Partition uint32
	Revision  *uint64  `json:",omitempty"` // that the stream must have
	Consumers [][]byte `json:",omitempty"` // the client has passed MayRestore for each

	Compare  bool        `json:",omitempty"` // Names are all that the source has
	Names    []string    `json:",omitempty"`
	Consumed offsets.Set `json:",omitempty"` // only with Compare; see SavedPage
	// Remove has consumers from MirrorOutcome.Others that the client may remove. The leader spares those with another
	// scope by now.
	Remove []OtherConsumer `json:",omitempty"`
	// Replace has consumers from MirrorOutcome.InTheWay that the client may change.
	Replace []OtherConsumer `json:",omitempty"`
}

// MirrorOutcome answers MirrorRequest.
type MirrorOutcome struct {
	Refused  map[string]string `json:",omitempty"` // by name
	Ahead    []string          `json:",omitempty"`
	Others   []OtherConsumer   `json:",omitempty"`
	InTheWay []OtherConsumer   `json:",omitempty"` // they have another scope than their copies, and stay as they are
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

// Mirror gives a partition of a mirror consumers of its source.
func (cs *Consumers) Mirror(ctx context.Context, st *catalog.Stream, r *MirrorRequest) (out MirrorOutcome, err error) {
	err = cs.replicas.AtLeader(ctx, st, r.Partition, peer.AskMirrorConsumers, r, &out)
	if err == nil && out.Err != nil {
		err = out.Err
	}
	return out, err
}

// mirroring is one request at the leader.
type mirroring struct {
	*MirrorRequest
	node *Consumers
	part *replica.Partition

	mu  sync.Mutex // guards out
	out MirrorOutcome
}

// mirrorHere answers peer.AskMirrorConsumers.
func (cs *Consumers) mirrorHere(ctx context.Context, r MirrorRequest) (MirrorOutcome, error) {
	p, err := cs.replicas.FindLed(r.Stream, r.Partition)
	if err != nil {
		return MirrorOutcome{}, err
	}
	m := &mirroring{node: cs, MirrorRequest: &r, part: p, out: MirrorOutcome{Refused: make(map[string]string)}}
	if m.outdated() != nil && cs.replicas.CatchUp(ctx, r.Stream) != nil {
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

// outdated returns an error unless the stream is the mirror that the request is meant for.
func (m *mirroring) outdated() error {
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

func (m *mirroring) run() error {
	if err := m.outdated(); err != nil {
		return err
	}
	var all errgroup.Group
	all.SetLimit(mirrorAtOnce)
	for _, other := range m.Remove {
		all.Go(func() error { return m.remove(other) })
	}
	for _, data := range m.Consumers {
		all.Go(func() error { return m.node.Guarded(func() error { return m.take(data) }) })
	}
	if err := all.Wait(); err != nil || !m.Compare {
		return err
	}
	a := Of(m.part)
	names, err := a.namesAfter("")
	slices.Sort(m.Names)
	for _, name := range names {
		if _, found := slices.BinarySearch(m.Names, name); found || !a.has(name) {
			continue
		}
		if c, uses := a.savedConsumer(name); c != nil {
			m.out.Others = append(m.out.Others, OtherConsumer{name, *uses, c.Config.Expire != 0})
		}
	}
	if err != nil || len(m.Consumed) == 0 || !streamrules.RulesOf(m.part.Stream()).Follows() {
		return err
	}
	beyond := offsets.Set{{Start: m.part.High(), End: math.MaxUint64}} // after a promotion, other records get these offsets
	return m.node.RulesOf(m.part).Follow(m.Consumed.Without(beyond).Without(m.part.Erasures.Consumed()), m.Names)
}

func (m *mirroring) remove(other OtherConsumer) error {
	a := Of(m.part)
	defer a.Claim(other.Name)()
	if c, uses := a.savedConsumer(other.Name); c == nil || !uses.Equal(other.Scope) || !m.part.Stream().Standby() {
		return nil
	}
	return m.edit(other.Name, func(now *consumers.Consumer, out *consumers.Commands) { out.Remove(now.ID) })
}

// edit changes a consumer, unless a promotion has come first.
func (m *mirroring) edit(name string, add func(*consumers.Consumer, *consumers.Commands)) error {
	var outdated error
	err := Of(m.part).edit(name, func(now *consumers.Consumer, out *consumers.Commands) {
		if outdated = m.outdated(); outdated == nil {
			add(now, out)
		}
	})
	return cmp.Or(err, outdated)
}

func (m *mirroring) take(data []byte) error {
	c, err := decodeBelow(data, m.part.High())
	if err != nil {
		return err
	}
	if err := fitsRestored(nil, c, m.part.Skipped()); err != nil {
		m.refuse(c.Name, m.node.WireError(err).Message)
		return nil
	}
	a := Of(m.part)
	standby := m.part.Stream().Standby()
	if standby && streamrules.RulesOf(m.part.Stream()).Follows() { // its segments end elsewhere than the source's, which is no loss
		c.Floor = max(c.Floor, m.part.Start())
	}
	if c.Note != "" && !standby { // after the claim has ended, because the NATS front end may wait for that
		defer m.node.OnConsumerChange(m.Stream, c.Name)
	}
	defer a.Claim(c.Name)()
	switch has, uses := a.savedConsumer(c.Name); {
	case has != nil && !m.mayReplace(*uses, c):
		return nil
	case !a.has(c.Name):
		var outdated error
		err = cmp.Or(a.Command(func(out *consumers.Commands) {
			if outdated = m.outdated(); outdated == nil {
				c.Create(out)
			}
		}), outdated)
	case c.Same(*has):
		return nil
	case !standby:
		return m.merge(c, has)
	case c.Extends(has):
		return m.edit(c.Name, c.Follow)
	default:
		err = m.edit(c.Name, func(now *consumers.Consumer, out *consumers.Commands) {
			out.Remove(now.ID)
			c.Create(out)
		})
	}
	if err != nil {
		return err
	}
	return a.edit(c.Name, c.Follow) // also after a promotion, because the consumer has only its floor so far
}

// mayReplace reports whether the client may change the consumer with the name of c, which has the scope uses. If that is not
// known, the outcome says so.
func (m *mirroring) mayReplace(uses scope.Consumer, c *saved.Consumer) bool {
	authorized := func(o OtherConsumer) bool { return o.Name == c.Name && o.Scope.Equal(uses) }
	if uses.Equal(*savedScope(m.part.Stream(), c)) || slices.ContainsFunc(m.Replace, authorized) {
		return true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.out.InTheWay = append(m.out.InTheWay, OtherConsumer{Name: c.Name, Scope: uses})
	return false
}

// merge adds the progress of c to a consumer that clients may use.
func (m *mirroring) merge(c, has *saved.Consumer) error {
	a := Of(m.part)
	switch {
	case has.Config.Kind != c.Config.Kind || (has.Note == "") != (c.Note == ""):
		m.refuse(c.Name, "another kind of consumer has its name here")
		return nil
	case has.Floor > c.Floor:
		c.Mark = "" // the counters of a NATS consumer must not go back
		m.mu.Lock()
		m.out.Ahead = append(m.out.Ahead, c.Name)
		m.mu.Unlock()
	case has.Floor < c.Floor:
		if err := a.passBelow(c.Name, c.Floor); err != nil {
			return err
		}
	}
	return m.edit(c.Name, func(now *consumers.Consumer, out *consumers.Commands) {
		if c.Note != has.Note {
			out.ConfigureNoted(c.Name, c.Floor, &c.Config, c.Note)
		}
		c.Follow(now, out)
	})
}

func (m *mirroring) refuse(name, why string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.out.Refused[name] = why
}

// passBelow finishes the records of a consumer below an offset, also if it has members.
func (a *Partition) passBelow(name string, to uint64) error {
	return a.edit(name, func(c *consumers.Consumer, _ *consumers.Commands) { a.seekLocked(c, a.part.Start(), to, true) })
}
