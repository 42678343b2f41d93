package kafka

import (
	"errors"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/kafkatopic"
)

// alterConfigs replaces the settings of topics. Those that a request leaves out are reset, except for the policy.
func (c *conn) alterConfigs(req *kmsg.AlterConfigsRequest, resp *kmsg.AlterConfigsResponse) {
	find := finder{conn: c}
	for _, r := range req.Resources {
		changes := make(map[string]*string)
		for _, config := range kafkatopic.Configs {
			changes[config.Name] = nil
		}
		for _, given := range r.Configs {
			changes[given.Name] = given.Value
		}
		err := find.alter(r.ResourceType, r.ResourceName, alteration{
			changes:      changes,
			validateOnly: req.ValidateOnly,
			replacesAll:  true,
		})
		result := kmsg.AlterConfigsResponseResource{ResourceType: r.ResourceType, ResourceName: r.ResourceName}
		result.ErrorCode, result.ErrorMessage = c.changeFailure(notApplied, inTopic(result.ResourceName, err))
		resp.Resources = append(resp.Resources, result)
	}
}

// incrementalAlterConfigs sets or resets the named settings of topics, and leaves the others as they are.
func (c *conn) incrementalAlterConfigs(
	req *kmsg.IncrementalAlterConfigsRequest, resp *kmsg.IncrementalAlterConfigsResponse,
) {
	find := finder{conn: c}
	for _, r := range req.Resources {
		var err error
		changes := make(map[string]*string)
		for _, given := range r.Configs {
			switch given.Op {
			case kmsg.IncrementalAlterConfigOpSet:
				changes[given.Name] = given.Value
			case kmsg.IncrementalAlterConfigOpDelete:
				changes[given.Name] = nil
			default:
				err = refused(kerr.InvalidConfig,
					"Tidewire does not append to %.100s, or subtract from it. Set its complete value.", given.Name)
			}
		}
		if err == nil {
			err = find.alter(r.ResourceType, r.ResourceName, alteration{changes: changes, validateOnly: req.ValidateOnly})
		}
		result := kmsg.IncrementalAlterConfigsResponseResource{ResourceType: r.ResourceType, ResourceName: r.ResourceName}
		result.ErrorCode, result.ErrorMessage = c.changeFailure(notApplied, inTopic(result.ResourceName, err))
		resp.Resources = append(resp.Resources, result)
	}
}

// alteration is a change to the settings of a topic.
type alteration struct {
	changes      map[string]*string // nil resets a setting
	validateOnly bool
	replacesAll  bool // the request lists all settings, so a value that equals the current one is no change
}

// alter changes the settings of a topic. It retries after a concurrent change.
func (f *finder) alter(kind kmsg.ConfigResourceType, topic string, a alteration) error {
	if kind != kmsg.ConfigResourceTypeTopic {
		return refused(kerr.InvalidRequest,
			"Kafka clients can change only the settings of topics. Use tidewire config for those of a node.")
	}
	ctx, cancel := f.changeContext()
	defer cancel()
	for ctx.Err() == nil {
		if err := f.tryAlter(topic, a); !errors.Is(err, catalog.ErrChanged) {
			return err
		}
	}
	return refused(kerr.RequestTimedOut, "Other clients keep changing topic %s. Try again.", topic)
}

// tryAlter makes one attempt to change the settings. It returns catalog.ErrChanged if the stream has changed meanwhile.
func (f *finder) tryAlter(topic string, a alteration) error {
	st, err := f.stream(topic)
	if err != nil {
		return err
	}
	s := settingsIn(st)
	changes := maps.Clone(a.changes)
	for _, current := range topicConfigs(st) {
		if value := changes[current.Name]; a.replacesAll && value != nil && *value == *current.Value {
			delete(changes, current.Name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		if err := s.set(name, changes[name]); err != nil {
			return err
		}
	}
	limit := s.recordLimit()
	notes := s.notes(st.Notes)
	update := catalog.StreamUpdate{Retention: new(s.retention()), Notes: notes}
	if limit != nil && *limit != st.RecordLimit {
		update.RecordLimit = limit
	}
	if s.compacts != (st.KeepLatest > 0) {
		update.KeepLatest = new(s.keepLatest())
	}
	// With the ETag, a node that lags cannot bring back a limit that somebody has just raised.
	err = f.update(st, update, a.validateOnly, catalog.WithETag(st.ETag()))
	if err != nil && update.KeepLatest != nil && codes[f.server.CodeOf(err)] == kerr.PolicyViolation &&
		!errors.Is(err, catalog.ErrChanged) {
		return refused(kerr.InvalidConfig, "%s cannot be %s: %s", cleanupPolicy, s.policy(),
			f.server.WireError(err).Message)
	}
	return err
}
