package nats

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/consume/external"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/ledger"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/interop/importnames"
)

// The consumers of NATS clients are stored in the partition of their stream.
//
// The Note of such a consumer is its NATS name, a space, and jsapi.StoredConsumer as JSON. Stored data may also have
// consumers whose JSON is a note of the stream in the catalog. That JSON moves to the partition when the settings
// change.

// storedConsumers are the stored consumers of one stream. Its methods take the names that NATS clients
// use, and are safe for concurrent use.
type storedConsumers struct {
	server    *Server
	log       partitionLog
	partition *consume.Partition
}

// storedIn returns the stored consumers of a stream.
func (s *Server) storedIn(log partitionLog) storedConsumers {
	return storedConsumers{server: s, log: log, partition: consume.Of(log.part)}
}

func (s *stream) storedConsumers() storedConsumers { return s.server.storedIn(s.log) }

// storedName returns the name of a consumer in the partition.
func (cs storedConsumers) storedName(name string) string {
	return importnames.ConsumerName(cs.log.Stream().Name, name)
}

// claim locks a consumer's name. Other front ends cannot create, change or remove that consumer until the caller calls
// release.
func (cs storedConsumers) claim(name string) (release func()) {
	return cs.partition.Claim(cs.storedName(name))
}

// state returns what the partition has under the name of a consumer, or nil.
func (cs storedConsumers) state(name string) *external.Kept {
	k, ok := cs.partition.Kept(cs.storedName(name))
	if !ok {
		return nil
	}
	return &k
}

// settings returns the settings of a consumer with this state. It returns nil if no NATS client has made the consumer.
func (cs storedConsumers) settings(name string, state *external.Kept) *jsapi.StoredConsumer {
	if state == nil {
		return nil
	}
	_, note, _ := strings.Cut(state.Note, " ")
	return jsapi.DecodeStoredConsumer(cmp.Or(note, streamnotes.NATSConsumers.Of(name).In(cs.log.Stream().Notes)))
}

// all returns the JSON of each consumer.
func (cs storedConsumers) all() map[string]string {
	all := make(map[string]string)
	notes := cs.partition.Notes()
	for name, note := range streamnotes.NATSConsumers.All(cs.log.Stream().Notes) {
		if _, exists := notes[cs.storedName(name)]; exists { // an operator may have removed it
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

// names returns the names of the consumers, in no order.
func (cs storedConsumers) names() []string { return slices.Collect(maps.Keys(cs.all())) }

// selfStarting returns the consumers that have work although no client pulls from them: they push, expire, or are paused.
func (cs storedConsumers) selfStarting() (names []string) {
	fields := []string{`"deliver_subject"`, `"inactive_threshold"`, `"pause_until"`}
	for name, note := range cs.all() {
		if slices.ContainsFunc(fields, func(field string) bool { return strings.Contains(note, field) }) {
			names = append(names, name)
		}
	}
	return names
}

// checkWorkQueue returns an error if a work queue cannot have a consumer beside its others.
func (cs storedConsumers) checkWorkQueue(c *jsapi.ConsumerConfig) error {
	all := cs.all()
	var others []*jsapi.ConsumerConfig
	for name, note := range all {
		if other := jsapi.DecodeStoredConsumer(note); other != nil && name != c.Name {
			others = append(others, other.Config)
		}
	}
	return c.CheckWorkQueue(others, all[c.Name] == "")
}

// mustStore reports whether a consumer with these settings is stored in the cluster, rather than only in memory. It
// returns an error if the consumer must be stored and cannot be, or if the stream cannot have the consumer.
func (cs storedConsumers) mustStore(c *jsapi.ConsumerConfig, stream *jsapi.StreamConfig) (bool, error) {
	if stream.Retention == "workqueue" {
		if err := cs.checkWorkQueue(c); err != nil {
			return false, err
		}
	}
	limitsRetention := stream.Retention == "limits"
	if limitsRetention && c.Durable == "" && c.Memory {
		return false, nil
	}
	refusal := cs.log.Stream().RefusesConsumers()
	if refusal != nil && c.Durable != "" {
		return false, refusal
	}
	if refusal != nil && limitsRetention {
		// The stream accepts no stored consumers. One without a durable name can run in memory instead, as long as this
		// node leads.
		return false, nil
	}
	return refusal == nil, refusal
}

// storeSettings stores the settings of a consumer, and returns its ID. If id is 0 and the partition has no such
// consumer, it begins at from.
func (cs storedConsumers) storeSettings(k *jsapi.StoredConsumer, id, from uint64) (uint64, error) {
	note, err := json.Marshal(k)
	if err != nil {
		return 0, err
	}
	name := k.Config.Name
	config := k.Config.QueueConfig()
	id, err = cs.partition.Keep(cs.storedName(name), id, from, &config, name+" "+string(note))
	if err == nil {
		// The error does not matter: settings prefers the partition's note to the catalog's.
		_ = cs.dropNote(name)
	}
	return id, err
}

// dropNote removes the consumer's JSON from the stream's notes in the catalog, if it is there.
func (cs storedConsumers) dropNote(name string) error {
	if streamnotes.NATSConsumers.Of(name).In(cs.log.Stream().Notes) == "" {
		return nil
	}
	ctx, cancel := cs.server.requestContext()
	defer cancel()
	_, err := cs.server.engine.Note(ctx, cs.log.Stream().Name, streamnotes.NATSConsumers.Of(name).Set(nil, ""))
	return err
}

// storeProgress stores the progress of a consumer. Error: external.ErrMoved.
func (cs storedConsumers) storeProgress(name string, id uint64, u *ledger.Update) error {
	return cs.partition.Store(cs.storedName(name), id, &u.Progress)
}

// restart has a consumer get all records from an offset on again, and returns its new ID.
func (cs storedConsumers) restart(name string, id, offset uint64) (uint64, error) {
	return cs.partition.Restart(cs.storedName(name), id, offset)
}

// watch lets operators see how a consumer is used, until the caller calls stop.
func (cs storedConsumers) watch(name string, use *atomic.Pointer[external.Use]) (stop func()) {
	return cs.partition.Watch(cs.storedName(name), use)
}

// remove removes a consumer. It is no error if there is none.
func (cs storedConsumers) remove(name string) error {
	// The consumer goes before its note. Without its note, it would look like a native queue.
	if stored, ok := cs.partition.Stored(cs.storedName(name)); ok {
		if err := cs.partition.Command(func(c *consumers.Commands) { c.Remove(stored.ID) }); err != nil {
			return err
		}
	}
	return cs.dropNote(name)
}
