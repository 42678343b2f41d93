package streamnotes

import (
	"encoding/json"
	"maps"
	"testing"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/kafkatopic"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// storedJSON has every note as catalogs hold it.
const storedJSON = `{"copy.0f":"{\"kind\":\"backup\"}","gaps":"copied","kafka.cleanup.policy":"compact,delete",` +
	`"kafka.message.timestamp.type":"LogAppendTime","keys.scattered":"yes","mirror.origin":"east","mirror.oversize":"/saved",` +
	`"mirror.promoted":"1700000000123","nats":"{\"name\":\"a\"}","nats.consumer.billing":"{}","restore.lineage":"first"}`

func decode(t *testing.T, text string) (notes catalog.Notes) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &notes); err != nil {
		t.Fatal(err)
	}
	return notes
}

func TestStoredForm(t *testing.T) {
	stored := decode(t, storedJSON)
	got := KafkaChanges(kafkatopic.Settings{kafkatopic.TimestampType: kafkatopic.LogAppendTime}, nil)
	for note, text := range map[Text]string{NATS: `{"name":"a"}`, KafkaPolicy: "compact,delete", Lineage: "first", Origin: "east",
		NATSConsumers.Of("billing"): "{}", Copies.Of("0f"): `{"kind":"backup"}`, Oversize: "/saved"} {
		note.Set(got, text)
	}
	Gaps.Set(Scattered.Set(Promoted.Set(got, 1700000000123)))
	if encoded, err := json.Marshal(got); err != nil || string(encoded) != storedJSON {
		t.Errorf("got  %s, %v\nwant %s", encoded, err, storedJSON)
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
	Export(&catalog.Stream{KeepLatest: 1, Notes: decode(t, storedJSON)}, described)
	got, err := Import(described, NATS.Set(nil, described.NatsSettings))
	want := decode(t, `{"nats":"{\"name\":\"a\"}","kafka.cleanup.policy":"compact,delete","kafka.message.timestamp.type":"LogAppendTime"}`)
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v and %v, want %v", got, err, want)
	}
}
