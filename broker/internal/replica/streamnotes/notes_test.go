package streamnotes

import (
	"maps"
	"testing"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/kafkatopic"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// stored has every note as catalogs hold it.
var stored = catalog.Notes{
	"nats": `{"name":"a"}`, "kafka.cleanup.policy": "compact,delete", "kafka.message.timestamp.type": "LogAppendTime",
	"nats.consumer.billing": "{}", "copy.0f": `{"kind":"backup"}`, "restore.lineage": "first", "mirror.origin": "east",
	"mirror.promoted": "1700000000123", "gaps": "copied", "keys.scattered": "yes", "mirror.oversize": "/saved",
}

func TestStoredForm(t *testing.T) {
	got := KafkaChanges(kafkatopic.Settings{kafkatopic.TimestampType: kafkatopic.LogAppendTime}, nil)
	for note, text := range map[Text]string{NATS: `{"name":"a"}`, KafkaPolicy: "compact,delete", Lineage: "first", Origin: "east",
		NATSConsumers.Of("billing"): "{}", Copies.Of("0f"): `{"kind":"backup"}`, Oversize: "/saved"} {
		note.Set(got, text)
	}
	if Gaps.Set(Scattered.Set(Promoted.Set(got, 1700000000123))); !maps.Equal(got, stored) {
		t.Errorf("got  %v\nwant %v", got, stored)
	}
	if got := maps.Collect(NATSConsumers.All(stored)); !maps.Equal(got, map[string]string{"billing": "{}"}) {
		t.Errorf("the consumers are %v", got)
	}
	if Promoted.In(stored) != 1700000000123 || Promoted.In(nil) != 0 || !Gaps.In(stored) || Gaps.In(nil) {
		t.Error("a time or a flag reads wrong")
	}
}

func TestWhatCopiesKeep(t *testing.T) {
	described := new(adminv1.Stream)
	Export(&catalog.Stream{KeepLatest: 1, Notes: stored}, described)
	got, err := Import(described, NATS.Set(nil, described.NatsSettings))
	want := catalog.Notes{"nats": `{"name":"a"}`, "kafka.cleanup.policy": "compact,delete", "kafka.message.timestamp.type": "LogAppendTime"}
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v and %v, want %v", got, err, want)
	}
}
