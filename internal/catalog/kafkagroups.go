package catalog

import (
	"cmp"
	"context"
	"maps"

	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// kafkaGroupsChange changes State.KafkaGroups.
type kafkaGroupsChange struct {
	Term   storage.Term      `json:"term"`
	Groups map[string][]byte `json:"groups"`
}

// StoreKafkaGroups sets entries of State.KafkaGroups. An empty value removes its entry. It fails unless this node leads
// the catalog in the given term, so a former coordinator cannot overwrite what a later one has stored.
//
// Errors: those of package raft.
func (c *Catalog) StoreKafkaGroups(ctx context.Context, term storage.Term, groups map[string][]byte) error {
	change := &kafkaGroupsChange{Term: term, Groups: groups}
	r, err := c.commit(ctx, &command{Format: FloorFormat, Op: opKafkaGroups, KafkaGroups: change})
	return cmp.Or(err, r.err)
}

func storeKafkaGroups(s *State, cmd *command) (*State, result) {
	change := cmd.KafkaGroups
	if change == nil || change.Term != cmd.term {
		return s, result{err: &raft.NotLeaderError{Group: CatalogGroup}}
	}
	next := *s
	next.KafkaGroups = maps.Clone(s.KafkaGroups)
	if next.KafkaGroups == nil {
		next.KafkaGroups = make(map[string][]byte)
	}
	for name, data := range change.Groups {
		next.KafkaGroups[name] = data
		if len(data) == 0 {
			delete(next.KafkaGroups, name)
		}
	}
	return &next, result{}
}
