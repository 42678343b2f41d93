package diagnose

import (
	"github.com/tidewire/tidewire/internal/interop/kafkatopic"
	"github.com/tidewire/tidewire/proto/wire"
)

// examineTopicConfigs adds one note for a stream that gives less than its Kafka clients have asked for.
func (s *Snapshot) examineTopicConfigs(found *Findings, st *Stream) {
	if len(st.KafkaSettings) == 0 {
		return
	}
	asked, _ := kafkatopic.Parse(st.KafkaSettings) // the node has checked them
	topic := kafkatopic.Topic{
		Settings:    asked,
		Replicas:    int(st.Replicas),
		Compacted:   st.KeepLatest > 0,
		Tiered:      st.Tiering != nil,
		RecordLimit: wire.RecordLimit(st.MaxRecordBytes),
	}
	var note *Finding
	for _, c := range kafkatopic.Configs {
		value, shortfall := topic.Value(&c)
		if shortfall == "" {
			continue
		}
		if note == nil {
			note = found.add(levelNote, "topic-config-unmet", st.About(),
				"Stream %s gives less than a Kafka client has asked for.", st.Name).
				do("If the application does not rely on the config, delete it with a Kafka client.")
		}
		if value == "" {
			value = "unset"
		}
		note.because("%s is %s, not %s. %s", c.Name, value, asked[c.Name], shortfall)
	}
}
