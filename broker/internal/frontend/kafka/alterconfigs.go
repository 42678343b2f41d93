package kafka

import (
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/kafkatopic"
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
		err := alter(&find, r.ResourceType, r.ResourceName, req.ValidateOnly, changes)
		told := kmsg.AlterConfigsResponseResource{ResourceType: r.ResourceType, ResourceName: r.ResourceName}
		told.ErrorCode, told.ErrorMessage = c.changeFailure(false, err)
		resp.Resources = append(resp.Resources, told)
	}
}

func (c *conn) incrementalAlterConfigs(req *kmsg.IncrementalAlterConfigsRequest, resp *kmsg.IncrementalAlterConfigsResponse) {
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
				err = refused(kerr.InvalidConfig, "Tidewire does not append to %.100s, or subtract from it. Set its whole value.", given.Name)
			}
		}
		if err == nil {
			err = alter(&find, r.ResourceType, r.ResourceName, req.ValidateOnly, changes)
		}
		told := kmsg.IncrementalAlterConfigsResponseResource{ResourceType: r.ResourceType, ResourceName: r.ResourceName}
		told.ErrorCode, told.ErrorMessage = c.changeFailure(false, err)
		resp.Resources = append(resp.Resources, told)
	}
}

// alter changes the settings of a topic. A nil value resets a setting, and the value that it reads as changes nothing.
func alter(find *finder, kind kmsg.ConfigResourceType, topic string, check bool, changes map[string]*string) error {
	if kind != kmsg.ConfigResourceTypeTopic {
		return refused(kerr.InvalidRequest, "Kafka clients can change only the settings of topics. Use tidewire config for those of a node.")
	}
	st, err := find.stream(topic)
	if err != nil {
		return err
	}
	state, s := find.door.Catalog.State(), settingsIn(st)
	for _, holds := range topicConfigs(state, st) {
		if value := changes[holds.Name]; value != nil && *value == *holds.Value {
			delete(changes, holds.Name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		if err := s.set(name, changes[name]); err != nil {
			return err
		}
	}
	if s.compacts != (st.KeepLatest > 0) {
		return refused(kerr.InvalidConfig, "A stream keeps all records or the newest of each key, and cannot change that. Create another topic.")
	}
	notes, err := s.notes(state, st.Notes)
	if err != nil {
		return err
	}
	// With the ETag, a node that lags cannot bring back a limit that somebody has just raised.
	return find.update(st, cluster.StreamUpdate{Retention: new(s.retention()), Notes: notes}, check, cluster.WithETag(st.ETag()))
}
