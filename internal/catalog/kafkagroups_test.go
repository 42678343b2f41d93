package catalog

import (
	"encoding/json"
	"errors"
	"testing"

	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

func TestKafkaGroupsNeedTheTermOfTheirCoordinator(t *testing.T) {
	m := newMachine(nil, func(err error) { t.Fatal(err) })
	store := func(index storage.Index, entry, coordinator storage.Term, data string) error {
		payload, _ := json.Marshal(command{Format: FloorFormat, Op: opKafkaGroups,
			KafkaGroups: &kafkaGroupsChange{coordinator, map[string][]byte{"g": []byte(data)}}})
		return m.Apply(storage.Entry{Index: index, Term: entry, Records: 1, Payload: payload}).(result).err
	}
	if current, former := store(1, 3, 3, "new"), store(2, 4, 2, "old"); current != nil || !errors.Is(former, raft.ErrNotLeader) {
		t.Fatalf("the current coordinator gets %v, and a former one %v", current, former)
	}
	snapshot, err := m.Snapshot()
	if err = errors.Join(err, m.Restore(snapshot)); err != nil {
		t.Fatal(err)
	}
	before := m.state.Load()
	if err := store(3, 4, 4, ""); err != nil || len(m.state.Load().KafkaGroups) > 0 || string(before.KafkaGroups["g"]) != "new" {
		t.Errorf("%v: the groups were %q, and are %q", err, before.KafkaGroups, m.state.Load().KafkaGroups)
	}
}
