package nats

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/messages"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/interop/importnames"
	"github.com/tidewire/tidewire/proto/wire"
)

// createConsumer serves CONSUMER.CREATE and CONSUMER.DURABLE.CREATE, which also update an existing consumer.
func (q *call) createConsumer() (any, error) {
	var r jsapi.ConsumerRequest
	if err := q.decode(&r); err != nil {
		return nil, err
	}
	name, rest, _ := strings.Cut(strings.Join(q.args, "."), ".")
	q.args = []string{name}
	st, err := q.describableStream()
	if err != nil {
		return nil, err
	}
	durable := q.function.args > 1 // only the subject of CONSUMER.DURABLE.CREATE must name the consumer
	c, err := r.Parse(rest, durable, jsapi.ConfigOf(st))
	if err == nil {
		err = scope.Authorize(q.may, c.Name, nil, c.Scope(st))
	}
	if err != nil {
		return nil, err
	}
	if r.Position != nil && st.Mirror == nil {
		return nil, jsapi.Refuse(400, 10003, "stream %s is no mirror: leave out tidewire_position", name)
	}
	if other := q.server.Catalog.State().StreamOf(c.DeliverTo); other != nil && protocol.MayBeStored([]byte(c.DeliverTo)) {
		return nil, jsapi.Refuse(400, 10081,
			"stream %s captures the deliver subject, and Tidewire does not store what a consumer delivers: choose another subject",
			other.Name)
	}
	s, err := q.server.openStream(st)
	if err != nil {
		return nil, err
	}
	creator := q.server.guard.AsCreator(q.currentIdentity())
	if err := s.coverForRequest(c, r.Position); err != nil {
		return nil, err
	}
	s.settingsMu.Lock()
	defer s.settingsMu.Unlock()
	k, err := s.consumer(c.Name)
	if err == nil {
		err = q.update(k, &r, k.settings.Load().WithSettings(creator, c))
	} else if err == jsapi.ErrNoConsumer {
		if err = r.CheckAction(nil, c); err == nil {
			k, err = q.createNew(s, jsapi.StoredConsumer{Created: time.Now().UTC()}.WithSettings(creator, c), r.Position)
		}
	}
	if err != nil {
		return nil, err
	}
	q.afterAnswer = func() { k.mailbox.do(func() { k.push.awaitsCreateAnswer = false }) }
	return k.describe()
}

// maxConsumers is how many consumers a stream has at most.
const maxConsumers = 10_000

// createNew creates a consumer. The partition may already have a queue with its name, for example after a creation that
// was interrupted. The consumer then takes that queue over, if the client may use it.
func (q *call) createNew(s *stream, known *jsapi.StoredConsumer, position *uint64) (*consumer, error) {
	s.lifecycleMu.Lock()
	defer s.lifecycleMu.Unlock()
	count := len(s.names())
	limit := s.config().MaxConsumers
	if count >= maxConsumers || (limit > 0 && count >= limit) {
		return nil, jsapi.Refuse(400, 10026, "maximum consumers limit reached")
	}
	mustStore, err := s.storedConsumers().mustStore(known.Config, s.config())
	if err == nil {
		err = s.rules.ConsumersChange(streamrules.End)
	}
	if err != nil {
		return nil, err
	}
	name := known.Config.Name
	if mustStore { // reserve the quota before locking the name, in the same order as for native clients
		release, err := q.reserveConsumer(importnames.ConsumerName(s.log.Stream().Name, name))
		if err != nil {
			return nil, err
		}
		defer release()
	}
	unlock := s.storedConsumers().claim(name)
	defer unlock()
	state := s.storedConsumers().state(name)
	if !mustStore || state == nil {
		return q.startCounted(s, known, mustStore, position)
	}
	if err := scope.Authorize(q.may, name, state.Scope, nil); err != nil {
		return nil, err
	}
	if state.Kind != wire.KindQueue {
		return nil, errNameInUse
	}
	k, err := s.start(q.conn, known, state, mustStore, position)
	q.asCaller().Acted(auth.ChangeConsumer, s.log.Stream().Name,
		fmt.Sprintf("consumer %q takes over the queue of its name, with the filters %q", name,
			known.Config.AllFilters()), err)
	return k, err
}

var errNameInUse = jsapi.Refuse(400, 10013, "consumer name already in use")

// update gives a consumer the settings of a request.
func (q *call) update(k *consumer, r *jsapi.ConsumerRequest, next *jsapi.StoredConsumer) error {
	current := k.settings.Load()
	c := next.Config
	if err := q.mayConsume(k); err != nil {
		return err
	}
	if err := r.CheckAction(current.Config, c); err != nil {
		return err
	}
	if jsapi.SameJSON(current, next) {
		return nil
	}
	// The deliver subject cannot change while a client subscribes to it.
	if to := current.Config.DeliverTo; to != c.DeliverTo && q.server.router.hasSubscriber(&message{subject: []byte(to)}) {
		return errNameInUse
	}
	what := fmt.Sprintf("consumer %q gets other settings, with the filters %q", k.name, c.AllFilters())
	return q.auditChange(k, what, k.reconfigure(next))
}

// auditChange writes the change of a stored consumer to the audit log, and returns its error.
func (q *call) auditChange(k *consumer, what string, err error) error {
	if k.id.Load() != 0 {
		q.asCaller().Acted(auth.ChangeConsumer, k.stream.log.Stream().Name, what, err)
	}
	return err
}

// requestedConsumer returns the consumer that a request names. It does not authorize its use.
func (q *call) requestedConsumer() (*consumer, error) {
	st, err := q.describableStream()
	if err != nil {
		return nil, err
	}
	s, err := q.server.openStream(st)
	if err != nil {
		return nil, err
	}
	return s.consumer(q.args[1])
}

// withLockedConsumer wraps a handler that changes a consumer. The wrapper finds the consumer that the request names, and
// checks the client's permission. It holds stream.settingsMu meanwhile, so that the consumer's settings cannot change.
func withLockedConsumer(serve func(*call, *consumer) (any, error)) func(*call) (any, error) {
	return func(q *call) (any, error) {
		k, err := q.requestedConsumer()
		if err != nil {
			return nil, err
		}
		k.stream.settingsMu.Lock()
		defer k.stream.settingsMu.Unlock()
		if err := q.mayConsume(k); err != nil {
			return nil, err
		}
		return serve(q, k)
	}
}

func (q *call) consumerInfo() (any, error) {
	k, err := q.requestedConsumer()
	if err == nil {
		err = q.mayLookAt(k)
	}
	if err != nil {
		return nil, err
	}
	return k.describe()
}

func (q *call) pauseConsumer(k *consumer) (any, error) {
	var r jsapi.Pause
	if err := q.decode(&r); err != nil {
		return nil, err
	}
	what := fmt.Sprintf("pause consumer %q until %s", k.name, r.Until.UTC().Format(time.RFC3339))
	err := q.auditChange(k, what, k.pause(r.Until))
	return k.settings.Load().Config.Pause(time.Now()), err
}

func (q *call) resetConsumer(k *consumer) (any, error) {
	var r struct {
		Seq uint64 `json:"seq"`
	}
	if err := q.decode(&r); err != nil {
		return nil, err
	}
	c := k.settings.Load().Config
	startOffset, err := k.stream.messages().StartOffset(c)
	if err = cmp.Or(err, c.MayReset(r.Seq, startOffset)); err != nil {
		return nil, err
	}
	if err := k.coverReset(r.Seq); err != nil {
		return nil, err
	}
	err = k.change(func() error {
		r.Seq = cmp.Or(r.Seq, messages.Sequence(k.ledger.Floor()))
		return k.reset(r.Seq - 1)
	})
	if err := q.auditChange(k, fmt.Sprintf("move consumer %q to sequence %d", k.name, r.Seq), err); err != nil {
		return nil, err
	}
	info, err := k.describe()
	return jsapi.Reset{ConsumerInfo: info, Seq: r.Seq}, err
}

func (q *call) deleteConsumer(k *consumer) (any, error) {
	err := k.remove()
	return jsapi.Success{Success: true}, q.auditChange(k, fmt.Sprintf("remove consumer %q", k.name), err)
}

// consumerPage returns the page of consumer names that a list request asks for.
func (q *call) consumerPage(limit int) (s *stream, names []string, page jsapi.Page, err error) {
	var r jsapi.ListRequest
	if err := q.decode(&r); err != nil {
		return nil, nil, page, err
	}
	st, err := q.describableStream()
	if err != nil {
		return nil, nil, page, err
	}
	if s, err = q.server.openStream(st); err != nil {
		return nil, nil, page, err
	}
	names, page = jsapi.Paged(s.names(), r.Offset, limit)
	return s, names, page, nil
}

func (q *call) nameConsumers() (any, error) {
	_, names, page, err := q.consumerPage(namesPage)
	return jsapi.ConsumerNames{Page: page, Consumers: names}, err
}

func (q *call) listConsumers() (any, error) {
	s, names, page, err := q.consumerPage(infosPage)
	if err != nil {
		return nil, err
	}
	infos := []*jsapi.ConsumerInfo{}
	for _, name := range names {
		k, err := s.consumer(name)
		var info *jsapi.ConsumerInfo
		if err == nil && q.mayLookAt(k) == nil { // otherwise it was just removed, or it is for others
			info, err = k.describe()
		}
		if errors.Is(err, jsapi.ErrMoved) {
			return nil, err
		}
		if info != nil {
			infos = append(infos, info)
		}
	}
	return jsapi.ConsumerList{Page: page, Consumers: infos}, nil
}
