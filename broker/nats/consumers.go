package nats

import (
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// consumerFunctions make, describe and remove consumers, and ask them for records.
var consumerFunctions = []function{
	{name: "CONSUMER.CREATE", args: 1, answer: "consumer_create_response", number: 10012, serve: (*call).createConsumer},
	{name: "CONSUMER.DURABLE.CREATE", args: 2, answer: "consumer_create_response", number: 10012, serve: (*call).createConsumer},
	{name: "CONSUMER.INFO", args: 2, answer: "consumer_info_response", serve: (*call).consumerInfo},
	{name: "CONSUMER.DELETE", args: 2, answer: "consumer_delete_response", serve: (*call).deleteConsumer},
	{name: "CONSUMER.LIST", args: 1, answer: "consumer_list_response", serve: (*call).listConsumers},
	{name: "CONSUMER.NAMES", args: 1, answer: "consumer_names_response", serve: (*call).nameConsumers},
	{name: "CONSUMER.MSG.NEXT", args: 2, quick: true, serve: (*call).next},
}

var errNoConsumer = refuse(404, 10014, "consumer not found")

// consumerInfo describes a consumer.
type consumerInfo struct {
	Stream      string          `json:"stream_name"`
	Name        string          `json:"name"`
	Created     time.Time       `json:"created"`
	Config      *consumerConfig `json:"config"`
	Delivered   place           `json:"delivered"`
	Floor       place           `json:"ack_floor"`
	AckPending  int             `json:"num_ack_pending"`
	Redelivered int             `json:"num_redelivered"`
	Waiting     int             `json:"num_waiting"`
	Pending     uint64          `json:"num_pending"`
	PushBound   bool            `json:"push_bound,omitempty"`
	Time        time.Time       `json:"ts"`
}

// describe asks the consumer how it stands.
func (k *consumer) describe() (*consumerInfo, error) {
	var info *consumerInfo
	if err := k.stream.look(func(*index) {}); err != nil {
		return nil, err
	}
	ok := k.ask(func() {
		k.forget()
		k.dropDeleted()
		info = &consumerInfo{Stream: k.stream.log.Stream().Name, Name: k.name, Created: k.created, Config: k.config, Delivered: place{Consumer: k.sent, Stream: k.last},
			Floor: k.floor(), AckPending: len(k.pending), Waiting: len(k.waiting), Pending: k.left(), PushBound: k.config.DeliverTo != "" && k.listens(), Time: time.Now().UTC()}
		for _, d := range k.pending {
			if d.count > 1 {
				info.Redelivered++
			}
		}
	})
	if !ok {
		return nil, errNoConsumer
	}
	return info, nil
}

// consumer returns a consumer that exists.
func (s *Server) consumer(stream, name string) (*consumer, error) {
	st := s.node.Catalog().Stream(stream)
	if st == nil {
		return nil, errNoStream
	}
	opened, err := s.openStream(st)
	if err != nil {
		return nil, err
	}
	return opened.consumer(name)
}

// consumer returns a consumer that runs. It starts a durable one that does not.
func (s *stream) consumer(name string) (*consumer, error) {
	s.mu.Lock()
	k := s.consumers[name]
	s.mu.Unlock()
	if k != nil {
		return k, nil
	}
	s.making.Lock()
	defer s.making.Unlock()
	s.mu.Lock()
	k = s.consumers[name]
	s.mu.Unlock()
	if k != nil {
		return k, nil
	}
	known := keptConsumer(s.log.Stream(), name)
	if known == nil {
		return nil, errNoConsumer
	}
	state, ok := s.log.Consumer(keptName(s.log.Stream().Name, name))
	if !ok {
		return nil, errNoConsumer
	}
	return s.start(known.Config, known.Created, &state)
}

// resume starts the durable consumers of a stream that nobody asks for records: those that push, and those that end by themselves. After a restart
// or an election they would not run otherwise.
func (s *Server) resume(st *cluster.Stream) {
	for name, note := range st.Notes {
		name, ok := strings.CutPrefix(name, consumerNote)
		if !ok || !strings.Contains(note, `"deliver_subject"`) && !strings.Contains(note, `"inactive_threshold"`) {
			continue
		}
		if _, here := s.node.Leader(st.ID); !here {
			return
		}
		if _, err := s.consumer(st.Name, name); err != nil {
			s.log.Debug("a durable consumer does not start", zap.String("stream", st.Name), zap.String("consumer", name), zap.Error(err))
		}
	}
}

// ConsumerChanged tells the server that an operator has changed what the cluster remembers of a consumer with this name. If it runs, it ends,
// and the next request finds it at its new place.
func (s *Server) ConsumerChanged(stream uint64, name string) {
	s.mu.Lock()
	opened := s.streams[stream]
	s.mu.Unlock()
	if opened == nil {
		return
	}
	opened.mu.Lock()
	all := slices.Collect(maps.Values(opened.consumers))
	opened.mu.Unlock()
	for _, k := range all {
		if k.shown.Load().Durable != "" && keptName(opened.log.Stream().Name, k.name) == name {
			k.do(func() { k.over = true })
			<-k.stopped
		}
	}
}

// keptName is the name of a NATS consumer among those of the cluster, where `tidewire consumer ls` shows it.
func keptName(stream, name string) string {
	name = stream + "." + name
	if wire.ValidConsumerName(name) == nil {
		return name
	}
	id := wire.IDOf(name)
	return stream[:min(len(stream), 64)] + "." + hex.EncodeToString(id[:])
}

// start runs a consumer. A durable one continues where state says.
func (s *stream) start(c *consumerConfig, created time.Time, state *ConsumerState) (*consumer, error) {
	k := newConsumer(s, c, created)
	k.shown.Store(c)
	begin, err := s.begin(c)
	if err != nil {
		return nil, err
	}
	if err := k.state.Take(k.baseBytes); err != nil {
		return nil, err
	}
	err = s.look(func(x *index) {
		k.cursor.want = newSelection(c.filters()...)
		switch {
		case state != nil:
			k.progress.id, k.progress.floor = state.ID, state.From
			k.untold, k.cursor.missed = loss(state.Untold), x.missedSince(state.Open, state.To)
			k.cursor.next = max(state.To, x.first)
			for _, offset := range state.Open {
				if id := x.at(offset); id != 0 && k.cursor.want.wants(x, id) {
					k.cursor.only = append(k.cursor.only, offset)
				}
			}
			k.sent = x.count(x.first, k.cursor.want) - x.count(k.cursor.next, k.cursor.want)
			k.sent -= min(k.sent, uint64(len(k.cursor.only)))
			k.last, k.resumed = state.To, x.next
		default:
			begin(x, k)
			k.last = min(max(k.cursor.next, x.oldest()), x.next)
			if len(k.cursor.only) > 0 {
				k.last = k.cursor.only[0]
			}
		}
		x.open(&k.cursor)
	})
	if err != nil {
		k.state.Close()
		return nil, err
	}
	s.mu.Lock()
	if s.consumers == nil {
		s.consumers = make(map[string]*consumer)
	}
	s.consumers[k.name] = k
	s.mu.Unlock()
	if c.DeliverTo != "" {
		s.server.mu.Lock()
		s.server.pushing[k] = struct{}{}
		s.server.mu.Unlock()
	}
	s.server.done.Go(k.run)
	return k, nil
}

// begin returns a function that sets the first records of a new consumer.
func (s *stream) begin(c *consumerConfig) (func(*index, *consumer), error) {
	at := uint64(0)
	if c.Deliver == "by_start_time" {
		var err error
		if at, err = s.log.OffsetAt(c.StartTime.UnixMilli()); err != nil {
			return nil, err
		}
	}
	return func(x *index, k *consumer) {
		k.cursor.next = x.first
		switch c.Deliver {
		case "new":
			k.cursor.next = x.next
		case "last":
			if newest, found := x.newest(k.cursor.want); found {
				k.cursor.next = newest
			} else {
				k.cursor.next = x.next
			}
		case "by_start_sequence":
			k.cursor.next = max(c.StartSeq-1, x.first)
		case "by_start_time":
			k.cursor.next = max(at, x.first)
		case "last_per_subject":
			x.each(k.cursor.want, func(s *subject) { k.cursor.only = append(k.cursor.only, s.last) })
			slices.Sort(k.cursor.only)
			k.cursor.next = x.next
		}
	}, nil
}

func (q *call) createConsumer() (any, error) {
	var r struct {
		Stream string          `json:"stream_name"`
		Config json.RawMessage `json:"config"`
		Action string          `json:"action"`
	}
	if err := q.decode(&r); err != nil {
		return nil, err
	}
	name, filter, filtered := "", "", false
	if len(q.args) > 1 {
		name = q.args[1]
	} else if q.args = strings.SplitN(q.args[0], ".", 3); len(q.args) > 1 {
		name = q.args[1]
		if filtered = len(q.args) > 2; filtered {
			filter = q.args[2]
		}
	}
	st, err := q.known()
	if err != nil {
		return nil, err
	}
	if r.Stream != "" && r.Stream != st.Name {
		return nil, refuse(400, 10056, "stream name in subject does not match request")
	}
	if len(r.Config) == 0 {
		return nil, refuse(400, 10078, "consumer config required")
	}
	c, err := parseConsumerConfig(r.Config, name)
	if err != nil {
		return nil, err
	}
	if filtered && c.Filter != filter {
		return nil, refuse(400, 10131, "Consumer create request did not match filtered subject from create subject")
	}
	if c.Name == "" {
		c.Name = rand.Text()
	}
	if err := q.mayConsume(st, c); err != nil {
		return nil, err
	}
	if c.Replicas > int(st.Replicas) {
		return nil, refuse(400, 10126, "consumer config replica count exceeds parent stream")
	}
	if other := q.server.node.Catalog().StreamOf(c.DeliverTo); other != nil && stored([]byte(c.DeliverTo)) {
		return nil, refuse(400, 10081, "stream %s captures the deliver subject, and Tidewire does not store what a consumer delivers: choose another subject", other.Name)
	}
	if c.DeliverTo != "" && !private(c.DeliverTo) { // the node publishes there for the client
		if err := q.may(auth.Publish, "", c.DeliverTo); err != nil {
			return nil, err
		}
	}
	s, err := q.server.openStream(st)
	if err != nil {
		return nil, err
	}
	s.creating.Lock()
	defer s.creating.Unlock()
	k, err := s.consumer(c.Name)
	if err != nil && err != errNoConsumer {
		return nil, err
	}
	switch {
	case k == nil && r.Action == "update":
		return nil, refuse(400, 10149, "consumer does not exist")
	case k == nil:
		k, err = s.make(c)
	case r.Action == "create" && !sameJSON(c, k.shown.Load()):
		return nil, refuse(400, 10148, "consumer already exists")
	default:
		if err = q.mayConsume(st, k.shown.Load()); err == nil {
			err = k.reconfigure(c)
		}
	}
	if err != nil {
		return nil, err
	}
	return k.describe()
}

func sameJSON(a, b any) bool {
	one, _ := json.Marshal(a)
	other, _ := json.Marshal(b)
	return string(one) == string(other)
}

// mostConsumers is how many consumers a stream has at most.
const mostConsumers = 10_000

// make makes a consumer. A durable one is kept by the cluster.
func (s *stream) make(c *consumerConfig) (*consumer, error) {
	s.making.Lock()
	defer s.making.Unlock()
	st := s.log.Stream()
	most := configOf(st).MaxConsumers
	if most <= 0 {
		most = mostConsumers
	}
	s.mu.Lock()
	has := len(s.names(st))
	s.mu.Unlock()
	if has >= min(most, mostConsumers) {
		return nil, refuse(400, 10026, "maximum consumers limit reached")
	}
	created := time.Now().UTC()
	if c.Durable == "" {
		return s.start(c, created, nil)
	}
	k, err := s.start(c, created, nil) // finds out where it begins
	if err != nil {
		return nil, err
	}
	from := uint64(0)
	k.ask(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		from = k.cursor.next
		if len(k.cursor.only) > 0 {
			from = k.cursor.only[0]
		}
	})
	id, err := s.log.KeepConsumer(keptName(st.Name, c.Name), from, c.kept())
	if err == nil {
		err = s.note(c, created)
	}
	if err != nil {
		k.do(func() { k.over = true })
		return nil, err
	}
	k.do(func() { k.progress.id = id })
	return k, nil
}

// kept returns the settings that the cluster has of consumers, too.
func (c *consumerConfig) kept() wire.ConsumerConfig {
	filters := c.filters()
	if len(filters) == 0 {
		filters = []string{">"}
	}
	return wire.ConsumerConfig{Kind: wire.KindQueue, Filters: filters, AckWait: c.AckWait, MaxDeliveries: uint32(max(c.MaxDeliver, 0))}
}

// note keeps the settings of a durable consumer with the stream.
func (s *stream) note(c *consumerConfig, created time.Time) error {
	b, err := json.Marshal(kept{c, created})
	if err != nil {
		return err
	}
	return s.change(cluster.Notes{consumerNote + c.Name: string(b)})
}

func (s *stream) change(notes cluster.Notes) error {
	ctx, cancel := s.server.bounded()
	defer cancel()
	_, err := s.server.node.UpdateStream(ctx, s.log.Stream().Name, cluster.StreamUpdate{Notes: notes})
	return err
}

// reconfigure changes the settings of a consumer.
func (k *consumer) reconfigure(c *consumerConfig) error {
	has := k.shown.Load()
	if sameJSON(c, has) {
		return nil
	}
	if err := has.changes(c); err != nil {
		return err
	}
	if err := k.state.Take(configSize(c) - configSize(has)); err != nil {
		return err
	}
	if c.Durable != "" {
		if _, err := k.stream.log.KeepConsumer(keptName(k.stream.log.Stream().Name, c.Name), 0, c.kept()); err != nil {
			return err
		}
		if err := k.stream.note(c, k.created); err != nil {
			return err
		}
	}
	if !k.ask(func() {
		k.config, k.baseBytes = c, consumerBytes+configSize(c)
		k.shown.Store(c)
		k.stream.mu.Lock()
		defer k.stream.mu.Unlock()
		if !slices.Equal(has.filters(), c.filters()) && k.stream.index != nil {
			delete(k.stream.index.cursors, &k.cursor)
			k.cursor.want = newSelection(c.filters()...)
			k.stream.index.open(&k.cursor)
			k.ahead = nil
		}
	}) {
		return errNoConsumer
	}
	return nil
}

func (q *call) consumerInfo() (any, error) {
	st, err := q.known()
	if err != nil {
		return nil, err
	}
	k, err := q.server.consumer(st.Name, q.args[1])
	if err != nil {
		return nil, err
	}
	if err := q.mayConsume(st, k.shown.Load()); err != nil {
		return nil, err
	}
	return k.describe()
}

func (q *call) deleteConsumer() (any, error) {
	st, err := q.known()
	if err != nil {
		return nil, err
	}
	k, err := q.server.consumer(st.Name, q.args[1])
	if err != nil {
		return nil, err
	}
	if err := q.mayConsume(st, k.shown.Load()); err != nil {
		return nil, err
	}
	return success{true}, k.remove()
}

// remove ends a consumer for good.
func (k *consumer) remove() error {
	if k.shown.Load().Durable != "" {
		if err := k.stream.change(cluster.Notes{consumerNote + k.name: ""}); err != nil {
			return err
		}
		if err := k.stream.log.ForgetConsumer(keptName(k.stream.log.Stream().Name, k.name)); err != nil {
			return err
		}
	}
	k.ask(func() { k.removed.Store(true); k.over = true })
	<-k.stopped // a request after this one finds no consumer
	return nil
}

// names returns the consumers of a stream, in order. The caller holds mu.
func (s *stream) names(st *cluster.Stream) []string {
	all := keptConsumers(st)
	for name := range s.consumers {
		all = append(all, name)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// consumers returns the names of the consumers that a request asks for.
func (q *call) consumers(limit int) (s *stream, names []string, place page, err error) {
	var r listRequest
	if err := q.decode(&r); err != nil {
		return nil, nil, place, err
	}
	st, err := q.known()
	if err != nil {
		return nil, nil, place, err
	}
	if s, err = q.server.openStream(st); err != nil {
		return nil, nil, place, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	names, place = paged(s.names(s.log.Stream()), r.Offset, limit)
	return s, names, place, nil
}

func (q *call) nameConsumers() (any, error) {
	_, names, place, err := q.consumers(namesPage)
	return struct {
		page
		Consumers []string `json:"consumers"`
	}{place, names}, err
}

func (q *call) listConsumers() (any, error) {
	s, names, place, err := q.consumers(infosPage)
	if err != nil {
		return nil, err
	}
	infos := []*consumerInfo{}
	for _, name := range names {
		k, err := s.consumer(name)
		if err != nil || q.mayConsume(s.log.Stream(), k.shown.Load()) != nil { // it was just removed, or it is for others
			continue
		}
		if info, err := k.describe(); err == nil {
			infos = append(infos, info)
		}
	}
	return struct {
		page
		Consumers []*consumerInfo `json:"consumers"`
	}{place, infos}, nil
}
