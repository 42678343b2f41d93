package kafka

import (
	"cmp"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/cluster"
)

// alterConfigs replaces the settings of topics. Limits that a request leaves out go back to none, and compaction stays as it is.
func (c *conn) alterConfigs(req *kmsg.AlterConfigsRequest, resp *kmsg.AlterConfigsResponse) {
	find := finder{conn: c}
	for _, r := range req.Resources {
		err := alter(&find, r.ResourceType, r.ResourceName, req.ValidateOnly, func(s *settings) (err error) {
			s.limits.MaxAge, s.limits.MaxBytes = 0, 0
			for _, given := range r.Configs {
				err = cmp.Or(err, s.set(given.Name, given.Value))
			}
			return err
		})
		told := kmsg.AlterConfigsResponseResource{ResourceType: r.ResourceType, ResourceName: r.ResourceName}
		told.ErrorCode, told.ErrorMessage = c.changeFailure(false, err)
		resp.Resources = append(resp.Resources, told)
	}
}

func (c *conn) incrementalAlterConfigs(req *kmsg.IncrementalAlterConfigsRequest, resp *kmsg.IncrementalAlterConfigsResponse) {
	find := finder{conn: c}
	for _, r := range req.Resources {
		err := alter(&find, r.ResourceType, r.ResourceName, req.ValidateOnly, func(s *settings) (err error) {
			for _, given := range r.Configs {
				switch given.Op {
				case kmsg.IncrementalAlterConfigOpSet:
					err = cmp.Or(err, s.set(given.Name, given.Value))
				case kmsg.IncrementalAlterConfigOpDelete:
					err = cmp.Or(err, s.set(given.Name, nil))
				default:
					return refused(kerr.InvalidConfig, "Tidewire does not append to %s, or subtract from it. Set its whole value.", given.Name)
				}
			}
			return err
		})
		told := kmsg.IncrementalAlterConfigsResponseResource{ResourceType: r.ResourceType, ResourceName: r.ResourceName}
		told.ErrorCode, told.ErrorMessage = c.changeFailure(false, err)
		resp.Resources = append(resp.Resources, told)
	}
}

// alter gives a stream the settings that change makes of its present ones.
func alter(find *finder, kind kmsg.ConfigResourceType, topic string, check bool, change func(*settings) error) error {
	if kind != kmsg.ConfigResourceTypeTopic {
		return errOnlyTopics
	}
	st, err := find.stream(topic)
	if err != nil {
		return err
	}
	before := settingsIn(st)
	s := before
	switch err := change(&s); {
	case err != nil:
		return err
	case s.compacts != before.compacts:
		return refused(kerr.InvalidConfig, "A stream keeps all records or the newest of each key, and cannot change that. Create another topic.")
	case s.keeps && before.keeps && s.limits != before.limits: // Kafka would remember the limit for later
		return refused(kerr.InvalidConfig, "Topic %s is only compacted, so a limit would not apply. Set %s=compact,delete in the same request.", topic, cleanupPolicy)
	}
	// With the ETag, a node that lags cannot bring back a limit that somebody has just raised.
	return find.update(st, cluster.StreamUpdate{Retention: new(s.retention()), Notes: s.notes(st.Notes)}, check, cluster.WithETag(st.ETag()))
}
