package define

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/proto/wire"
)

// Kafka groups and NATS consumers stay out of the catalog, but share their names with its consumers.

// consumerReading returns the consumer that reads a stream under a name, or nil.
func consumerReading(state *catalog.State, name string, st *catalog.Stream) *definitions.Consumer {
	return state.Consumers.Reading(name, st.ForConsumers())
}

// Holders returns the settings of the consumers that hold the name of q in a stream: those that a new consumer with
// that name would join or take over there. It implements consume.Definer.
func (d *Definer) Holders(ctx context.Context, st *catalog.Stream, q *wire.Consume,
	who consume.Applicant) (all []wire.ConsumerConfig, err error) {
	if !who.NameIsFree {
		if err := d.awaitImport(ctx, q, who); err != nil {
			return nil, err
		}
	}
	state := d.Catalog.State()
	if c := consumerReading(state, q.Consumer, st); c != nil {
		return append(all, c.Config), nil
	}
	restoresKafkaName := st.HoldsCopies() && state.KafkaGroups[q.Consumer] != nil
	if !restoresKafkaName {
		return nil, nil
	}
	// The restored consumer will take over the offsets of a Kafka group in all streams that it reads.
	for _, other := range streamsOf(state, &definitions.Consumer{Config: q.Config}) {
		all = append(all, wire.ConsumerConfig{Kind: wire.KindPositions, Filters: other.AllSubjects()})
	}
	return all, nil
}

// MayCapture returns an error if the added subjects would bring a consumer of the catalog into a stream in which a
// Kafka group or a NATS consumer has its name. The catalog itself refuses to merge two of its own consumers. MayCapture
// implements consume.Definer.
func (d *Definer) MayCapture(ctx context.Context, st *catalog.Stream, added []string) error {
	state := d.Catalog.State()
	arriving := make(map[string]bool) // the consumers that would begin to read the stream
	kafkaHasName := false
	for _, c := range state.Consumers.Readers(definitions.Stream{ID: st.ID, Subjects: added}) {
		// A consumer that has never had a stream leaves this one to another consumer with its name.
		yieldsToNamesake := c.Provisional && consumerReading(state, c.Name, st) != nil
		if !c.Reads(st.ForConsumers()) && !yieldsToNamesake {
			arriving[c.Name] = true
			kafkaHasName = kafkaHasName || state.KafkaGroups[c.Name] != nil
		}
	}
	if len(arriving) == 0 {
		return nil
	}
	found, complete := d.consumers.OfStream(ctx, st)
	if i := slices.IndexFunc(found, func(c api.ConsumerState) bool { return arriving[c.Name] }); i >= 0 {
		return definitions.ErrCapture(found[i].Name, st.Name)
	}
	mayHaveUnseen := kafkaHasName || state.Consumers.Unsurveyed[st.ID]
	if !complete && mayHaveUnseen {
		return errMayMerge(st)
	}
	return nil
}

// Leave removes a stream from the consumer that reads it under this name, if any. It implements consume.Definer.
func (d *Definer) Leave(ctx context.Context, name string, st *catalog.Stream) error {
	ctx, cancel := context.WithTimeout(ctx, replica.ConfirmTime)
	defer cancel()
	return d.apply(ctx, func(state *catalog.State) (*change, error) {
		if c := consumerReading(state, name, st); c != nil {
			return leave(state, c, []*catalog.Stream{st}), nil
		}
		return nil, nil
	})
}

// FitKafka prepares a consumer for use by a Kafka group: it then reads all subjects of the stream, and never expires.
// FitKafka implements consume.Definer.
func (d *Definer) FitKafka(ctx context.Context, name string, st *catalog.Stream) (changed string, err error) {
	defer d.names.Claim(name)()
	err = d.apply(ctx, func(state *catalog.State) (*change, error) {
		old := consumerReading(state, name, st)
		if old == nil {
			return nil, errChanged(name)
		}
		next := old.Next()
		next.Config.Expire = 0
		for _, subject := range st.AllSubjects() {
			if !env.CoversFilters(next.Config.Filters, []string{subject}) {
				next.Config.Filters = append(slices.Clip(next.Config.Filters), subject)
			}
		}
		if len(next.Config.Filters) > wire.MaxStreamSubjects {
			return nil, consume.ErrExists(name,
				"The consumer %s has too many filters to read all of %s. Choose another group.id.", name, st.Name)
		}
		changed = consume.Differences(&old.Config, &next.Config)
		if changed == "" {
			return nil, nil
		}
		return &change{Edit: state.Consumers.Edit(name, next), streams: []*catalog.Stream{st}}, nil
	})
	return changed, err
}
