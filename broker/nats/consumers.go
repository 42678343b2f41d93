package nats

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/index"
	"github.com/tidewire/tidewire/broker/nats/internal/jsapi"
	"github.com/tidewire/tidewire/broker/nats/internal/protocol"
	"github.com/tidewire/tidewire/cluster"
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

// describe asks the consumer how it stands.
func (k *consumer) describe() (*jsapi.ConsumerInfo, error) {
	var info *jsapi.ConsumerInfo
	if err := k.stream.look(func(*index.Index) {}); err != nil {
		return nil, err
	}
	ok := k.ask(func() {
		k.forget()
		k.dropDeleted()
		info = &jsapi.ConsumerInfo{Stream: k.stream.log.Stream().Name, Name: k.name, Created: k.created, Config: k.config, Delivered: jsapi.Place{Consumer: k.sent, Stream: k.last},
			Floor: k.floor(), AckPending: len(k.pending), Waiting: len(k.waiting), Pending: k.left(), PushBound: k.config.DeliverTo != "" && k.listens(), Time: time.Now().UTC(),
			Cluster: k.stream.replicas()}
		for _, d := range k.pending {
			if d.count > 1 {
				info.Redelivered++
			}
		}
	})
	if !ok {
		return nil, k.errEnded()
	}
	return info, nil
}

// consumer returns a consumer that exists.
func (s *Server) consumer(stream, name string) (*consumer, error) {
	st := s.node.Catalog().Stream(stream)
	if st == nil {
		return nil, jsapi.ErrNoStream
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
	state, ok := s.log.Consumer(jsapi.KeptName(s.log.Stream().Name, name))
	if !ok {
		return nil, jsapi.ErrNoConsumer
	}
	known := jsapi.KeptConsumer(s.log.Stream(), name)
	if log, lags := s.log.(laggingLog); lags && known == nil { // an earlier leader may have made the consumer a moment ago
		if log.CatchUp(s.server.ctx) != nil {
			return nil, jsapi.ErrMoved
		}
		known = jsapi.KeptConsumer(s.log.Stream(), name)
	}
	if known == nil {
		return nil, jsapi.ErrNoConsumer
	}
	return s.start(known.Config, known.Created, &state)
}

// resume starts the durable consumers of a stream that nobody asks for records: those that push, and those that end by themselves. After a restart
// or an election they would not run otherwise.
func (s *Server) resume(st *cluster.Stream) {
	for name, note := range st.Notes {
		name, ok := strings.CutPrefix(name, jsapi.ConsumerNote)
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
		if k.shown.Load().Durable != "" && jsapi.KeptName(opened.log.Stream().Name, k.name) == name {
			k.do(func() { k.over = true })
			<-k.stopped
		}
	}
}

// start runs a consumer. A durable one continues where state says.
func (s *stream) start(c *jsapi.ConsumerConfig, created time.Time, state *ConsumerState) (*consumer, error) {
	k := newConsumer(s, c, created)
	k.shown.Store(c)
	begin, err := s.begin(c)
	if err != nil {
		return nil, err
	}
	if err := k.state.Take(k.baseBytes); err != nil {
		return nil, err
	}
	err = s.look(func(x *index.Index) {
		k.cursor.Want = index.NewSelection(c.AllFilters()...)
		switch {
		case state != nil:
			k.progress.id, k.progress.floor = state.ID, state.From
			k.untold, k.cursor.Missed = index.Loss(state.Untold), x.MissedSince(state.Open, state.To)
			k.cursor.Next = max(state.To, x.First)
			for _, offset := range state.Open {
				k.untold.Add(x.LostIn(offset, offset+1))
				if id := x.At(offset); id != 0 && k.cursor.Want.Wants(x, id) {
					k.cursor.Only = append(k.cursor.Only, offset)
				}
			}
			k.sent = x.Count(x.First, k.cursor.Want) - x.Count(k.cursor.Next, k.cursor.Want)
			k.sent -= min(k.sent, uint64(len(k.cursor.Only)))
			k.last, k.resumed = state.To, x.Next
		default:
			begin(x, k)
			k.last = min(max(k.cursor.Next, x.Oldest()), x.Next)
			if len(k.cursor.Only) > 0 {
				k.last = k.cursor.Only[0]
			}
		}
		x.Open(&k.cursor)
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
func (s *stream) begin(c *jsapi.ConsumerConfig) (func(*index.Index, *consumer), error) {
	at := uint64(0)
	if c.Deliver == "by_start_time" {
		var err error
		if at, err = s.log.OffsetAt(c.StartTime.UnixMilli()); err != nil {
			return nil, err
		}
	}
	return func(x *index.Index, k *consumer) {
		k.cursor.Next = x.First
		switch c.Deliver {
		case "new":
			k.cursor.Next = x.Next
		case "last":
			if newest, found := x.Newest(k.cursor.Want); found {
				k.cursor.Next = newest
			} else {
				k.cursor.Next = x.Next
			}
		case "by_start_sequence":
			k.cursor.Next = max(c.StartSeq-1, x.First)
		case "by_start_time":
			k.cursor.Next = max(at, x.First)
		case "last_per_subject":
			x.Each(k.cursor.Want, func(s *index.Subject) { k.cursor.Only = append(k.cursor.Only, s.Last) })
			slices.Sort(k.cursor.Only)
			k.cursor.Next = x.Next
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
		return nil, jsapi.Refuse(400, 10056, "stream name in subject does not match request")
	}
	if len(r.Config) == 0 {
		return nil, jsapi.Refuse(400, 10078, "consumer config required")
	}
	c, err := jsapi.ParseConsumerConfig(r.Config, name, jsapi.ConfigOf(st))
	if err != nil {
		return nil, err
	}
	if filtered && c.Filter != filter {
		return nil, jsapi.Refuse(400, 10131, "Consumer create request did not match filtered subject from create subject")
	}
	if c.Name == "" {
		c.Name = rand.Text()
	}
	if err := q.mayConsume(st, c); err != nil {
		return nil, err
	}
	if c.Replicas > int(st.Replicas) {
		return nil, jsapi.Refuse(400, 10126, "consumer config replica count exceeds parent stream")
	}
	if other := q.server.node.Catalog().StreamOf(c.DeliverTo); other != nil && protocol.Stored([]byte(c.DeliverTo)) {
		return nil, jsapi.Refuse(400, 10081, "stream %s captures the deliver subject, and Tidewire does not store what a consumer delivers: choose another subject", other.Name)
	}
	if c.DeliverTo != "" && !protocol.Private(c.DeliverTo) { // the node publishes there for the client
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
	if err != nil && err != jsapi.ErrNoConsumer {
		return nil, err
	}
	if err := s.fits(c, k == nil); err != nil {
		return nil, err
	}
	switch {
	case k == nil && r.Action == "update":
		return nil, jsapi.Refuse(400, 10149, "consumer does not exist")
	case k == nil:
		k, err = s.make(c)
	case r.Action == "create" && !jsapi.SameJSON(c, k.shown.Load()):
		return nil, jsapi.Refuse(400, 10148, "consumer already exists")
	default:
		if err = q.mayConsume(st, k.shown.Load()); err == nil && !jsapi.SameJSON(c, k.shown.Load()) {
			if err = k.reconfigure(c); c.Durable != "" {
				q.acted(auth.ChangeConsumer, st.Name, fmt.Sprintf("consumer %q gets other settings, with the filters %q", k.name, c.AllFilters()), err)
			}
		}
	}
	if err != nil {
		return nil, err
	}
	return k.describe()
}

// fits returns an error if a work queue cannot have the consumer beside its others.
func (s *stream) fits(c *jsapi.ConsumerConfig, isNew bool) error {
	if s.config().Retention != "workqueue" {
		return nil
	}
	var others []*jsapi.ConsumerConfig
	for _, name := range jsapi.KeptConsumers(s.log.Stream()) {
		if other := jsapi.KeptConsumer(s.log.Stream(), name); other != nil && name != c.Name {
			others = append(others, other.Config)
		}
	}
	return c.FitsWorkQueue(others, isNew)
}

// mostConsumers is how many consumers a stream has at most.
const mostConsumers = 10_000

// make makes a consumer. A durable one is kept by the cluster.
func (s *stream) make(c *jsapi.ConsumerConfig) (*consumer, error) {
	s.making.Lock()
	defer s.making.Unlock()
	st := s.log.Stream()
	most := jsapi.ConfigOf(st).MaxConsumers
	if most <= 0 {
		most = mostConsumers
	}
	s.mu.Lock()
	has := len(s.names(st))
	s.mu.Unlock()
	if has >= min(most, mostConsumers) {
		return nil, jsapi.Refuse(400, 10026, "maximum consumers limit reached")
	}
	created := time.Now().UTC()
	if err := s.settle(); err != nil {
		return nil, err
	}
	if !c.Kept(s.config()) {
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
		from = k.cursor.Next
		if len(k.cursor.Only) > 0 {
			from = k.cursor.Only[0]
		}
	})
	id, err := s.log.KeepConsumer(jsapi.KeptName(st.Name, c.Name), from, c.Native())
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

// note keeps the settings of a durable consumer with the stream.
func (s *stream) note(c *jsapi.ConsumerConfig, created time.Time) error {
	b, err := json.Marshal(jsapi.Kept{Config: c, Created: created})
	if err != nil {
		return err
	}
	return s.change(cluster.Notes{jsapi.ConsumerNote + c.Name: string(b)})
}

func (s *stream) change(notes cluster.Notes) error {
	ctx, cancel := s.server.bounded()
	defer cancel()
	_, err := s.server.node.UpdateStream(ctx, s.log.Stream().Name, cluster.StreamUpdate{Notes: notes})
	return err
}

// reconfigure changes the settings of a consumer.
func (k *consumer) reconfigure(c *jsapi.ConsumerConfig) error {
	has := k.shown.Load()

	if err := has.Changes(c); err != nil {
		return err
	}
	if err := k.state.Take(configSize(c) - configSize(has)); err != nil {
		return err
	}
	if !slices.Equal(has.AllFilters(), c.AllFilters()) {
		if err := k.stream.settle(); err != nil {
			return err
		}
	}
	if c.Kept(k.stream.config()) {
		if _, err := k.stream.log.KeepConsumer(jsapi.KeptName(k.stream.log.Stream().Name, c.Name), 0, c.Native()); err != nil {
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
		if !slices.Equal(has.AllFilters(), c.AllFilters()) && k.stream.index != nil {
			delete(k.stream.index.Cursors, &k.cursor)
			k.cursor.Want = index.NewSelection(c.AllFilters()...)
			k.stream.index.Open(&k.cursor)
			k.ahead = nil
		}
	}) {
		return k.errEnded()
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
	err = k.remove()
	if k.shown.Load().Durable != "" {
		q.acted(auth.ChangeConsumer, st.Name, fmt.Sprintf("remove consumer %q", k.name), err)
	}
	return jsapi.Success{Success: true}, err
}

// remove ends a consumer for good.
func (k *consumer) remove() error {
	if k.shown.Load().Kept(k.stream.config()) {
		if err := k.stream.change(cluster.Notes{jsapi.ConsumerNote + k.name: ""}); err != nil {
			return err
		}
		if err := k.stream.log.ForgetConsumer(jsapi.KeptName(k.stream.log.Stream().Name, k.name)); err != nil {
			return err
		}
	}
	k.ask(func() { k.removed.Store(true); k.over = true })
	<-k.stopped // a request after this one finds no consumer
	return k.stream.settle()
}

// names returns the consumers of a stream, in order. The caller holds mu.
func (s *stream) names(st *cluster.Stream) []string {
	all := jsapi.KeptConsumers(st)
	for name := range s.consumers {
		all = append(all, name)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// consumers returns the names of the consumers that a request asks for.
func (q *call) consumers(limit int) (s *stream, names []string, place jsapi.Page, err error) {
	var r jsapi.ListRequest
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
	names, place = jsapi.Paged(s.names(s.log.Stream()), r.Offset, limit)
	return s, names, place, nil
}

func (q *call) nameConsumers() (any, error) {
	_, names, place, err := q.consumers(namesPage)
	return struct {
		jsapi.Page
		Consumers []string `json:"consumers"`
	}{place, names}, err
}

func (q *call) listConsumers() (any, error) {
	s, names, place, err := q.consumers(infosPage)
	if err != nil {
		return nil, err
	}
	infos := []*jsapi.ConsumerInfo{}
	for _, name := range names {
		k, err := s.consumer(name)
		var info *jsapi.ConsumerInfo
		if err == nil && q.mayConsume(s.log.Stream(), k.shown.Load()) == nil { // otherwise it was just removed, or it is for others
			info, err = k.describe()
		}
		if errors.Is(err, jsapi.ErrMoved) {
			return nil, err
		}
		if info != nil {
			infos = append(infos, info)
		}
	}
	return struct {
		jsapi.Page
		Consumers []*jsapi.ConsumerInfo `json:"consumers"`
	}{place, infos}, nil
}
