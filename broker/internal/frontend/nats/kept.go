package nats

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/tidewire/tidewire/broker/internal/consume/external"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/ledger"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/importnames"
)

// This file stores the consumers of NATS clients in the partition of their stream.
//
// The Note of such a consumer is its NATS name, a space, and jsapi.Kept as JSON. Stored data may also have consumers whose
// JSON is a note of the stream in the catalog. That JSON moves to the partition when the settings change.

// KeptLog is the part of nats.Log that stores consumers.
type KeptLog interface {
	Stream() *catalog.Stream
	ConsumerStore() external.ConsumerStore
	// ForgetConsumer removes a consumer. It is no error if there is none.
	ForgetConsumer(name string) error
}

// KeptConsumers are the stored consumers of one stream. Its methods take the names that NATS clients use, and are safe for concurrent use.
type KeptConsumers struct {
	Log    KeptLog
	Engine external.ConsumerStore
	Change func(catalog.Notes) error // changes notes of the stream
}

// Name returns the name of a consumer in the partition.
func (cs KeptConsumers) Name(name string) string {
	return importnames.ConsumerName(cs.Log.Stream().Name, name)
}

// Claim keeps other doors from making, changing or removing the consumer with this name, until release.
func (cs KeptConsumers) Claim(name string) (release func()) {
	return cs.Engine.Claim(cs.Name(name))
}

// State returns what the partition has under the name of a consumer, or nil.
func (cs KeptConsumers) State(name string) *external.Kept {
	k, ok := cs.Engine.Kept(cs.Name(name))
	if !ok {
		return nil
	}
	return &k
}

// Settings returns the settings of a consumer with this state. It returns nil if no NATS client has made the consumer.
func (cs KeptConsumers) Settings(name string, state *external.Kept) *jsapi.Kept {
	if state == nil {
		return nil
	}
	_, note, _ := strings.Cut(state.Note, " ")
	return jsapi.DecodeKept(cmp.Or(note, streamnotes.NATSConsumers.Of(name).In(cs.Log.Stream().Notes)))
}

// all returns the JSON of each consumer.
func (cs KeptConsumers) all() map[string]string {
	all := make(map[string]string)
	notes := cs.Engine.Notes()
	for name, note := range streamnotes.NATSConsumers.All(cs.Log.Stream().Notes) {
		if _, exists := notes[cs.Name(name)]; exists { // an operator may have removed it
			all[name] = note
		}
	}
	for _, note := range notes {
		if name, note, ok := strings.Cut(note, " "); ok {
			all[name] = note
		}
	}
	return all
}

// Names returns the names of the consumers, in no order.
func (cs KeptConsumers) Names() []string { return slices.Collect(maps.Keys(cs.all())) }

// Unasked returns the consumers that have something to do although nobody asks them for records: they push, end by themselves, or are paused.
func (cs KeptConsumers) Unasked() (names []string) {
	for name, note := range cs.all() {
		if slices.ContainsFunc([]string{`"deliver_subject"`, `"inactive_threshold"`, `"pause_until"`}, func(field string) bool { return strings.Contains(note, field) }) {
			names = append(names, name)
		}
	}
	return names
}

// fit returns an error if a work queue cannot have a consumer beside its others.
func (cs KeptConsumers) fit(c *jsapi.ConsumerConfig) error {
	all := cs.all()
	var others []*jsapi.ConsumerConfig
	for name, note := range all {
		if other := jsapi.DecodeKept(note); other != nil && name != c.Name {
			others = append(others, other.Config)
		}
	}
	return c.FitsWorkQueue(others, all[c.Name] == "")
}

// Keeps reports whether the cluster has to remember a consumer with these settings. It returns an error if it has to and cannot, or if the
// stream cannot have the consumer.
func (cs KeptConsumers) Keeps(c *jsapi.ConsumerConfig, stream *jsapi.StreamConfig) (bool, error) {
	if stream.Retention == "workqueue" {
		if err := cs.fit(c); err != nil {
			return false, err
		}
	}
	limits := stream.Retention == "limits"
	if limits && c.Durable == "" && c.Memory {
		return false, nil
	}
	closed := cs.Log.Stream().RefusesConsumers()
	if closed != nil && c.Durable != "" {
		return false, closed
	}
	if closed != nil && limits { // the consumer lasts as long as its leader
		return false, nil
	}
	return closed == nil, closed
}

// Keep stores the settings of a consumer, and returns its ID. If id is 0 and the partition has no such consumer, it begins at from.
func (cs KeptConsumers) Keep(k *jsapi.Kept, id, from uint64) (uint64, error) {
	note, err := json.Marshal(k)
	if err != nil {
		return 0, err
	}
	name := k.Config.Name
	config := k.Config.Native()
	id, err = cs.Engine.Keep(cs.Name(name), id, from, &config, name+" "+string(note))
	if err == nil {
		_ = cs.dropNote(name) // if it stays, the partition's note hides it
	}
	return id, err
}

func (cs KeptConsumers) dropNote(name string) error {
	if streamnotes.NATSConsumers.Of(name).In(cs.Log.Stream().Notes) == "" {
		return nil
	}
	return cs.Change(streamnotes.NATSConsumers.Of(name).Set(nil, ""))
}

// Store stores the progress of a consumer. Error: external.ErrMoved.
func (cs KeptConsumers) Store(name string, id uint64, u *ledger.Update) error {
	return cs.Engine.Store(cs.Name(name), id, &u.Progress)
}

// Restart has a consumer get all records from an offset on again, and returns its new ID.
func (cs KeptConsumers) Restart(name string, id, offset uint64) (uint64, error) {
	return cs.Engine.Restart(cs.Name(name), id, offset)
}

// Watch has operators see the use of a consumer, until stop.
func (cs KeptConsumers) Watch(name string, use *atomic.Pointer[external.Use]) (stop func()) {
	return cs.Engine.Watch(cs.Name(name), use)
}

// Forget removes a consumer. It is no error if there is none.
func (cs KeptConsumers) Forget(name string) error {
	if err := cs.Log.ForgetConsumer(cs.Name(name)); err != nil { // first: without its note, it would pass for a native queue
		return err
	}
	return cs.dropNote(name)
}
