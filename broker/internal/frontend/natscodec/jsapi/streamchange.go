package jsapi

import (
	"cmp"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/importnames"
)

// ParseStreamRequest parses the settings in STREAM.CREATE or STREAM.UPDATE, and checks that their name is the one in the
// request's subject.
func ParseStreamRequest(name string, data []byte) (*StreamConfig, error) {
	c, err := ParseStreamConfig(data)
	if err == nil && c.Name != name {
		return nil, Refuse(400, 10056, "stream name in subject does not match request")
	}
	return c, err
}

// Spec returns the specification of a new stream with these settings. maxPayload is this node's max_payload.
func (c *StreamConfig) Spec(state *catalog.State, maxPayload int) (catalog.StreamSpec, error) {
	if nodes := max(len(state.Nodes), 1); c.Replicas > nodes {
		return catalog.StreamSpec{}, Refuse(500, 10074,
			"the cluster has %d nodes, and the stream wants %d replicas", nodes, c.Replicas)
	}
	name := importnames.StreamName(c.Name)
	c.chooseLimit(nil, maxPayload)
	notes, err := c.Notes()
	spec := catalog.StreamSpec{
		Name:        name,
		Subjects:    c.Subjects,
		Partitions:  1,
		Replicas:    uint8(c.Replicas),
		Retention:   c.NativeRetention(),
		KeepLatest:  c.keepLatest(nil),
		RecordLimit: c.limit,
		Notes:       notes,
	}
	return spec, cmp.Or(err, c.checkFeasible(nil))
}

// CheckSame returns an error unless the existing stream st has the settings that a client asks to create it with.
func (c *StreamConfig) CheckSame(st *catalog.Stream) error {
	if err := CheckServed(st); err != nil {
		return err
	}
	current := ConfigOf(st)
	if c.Replicas == 0 {
		c.Replicas = current.Replicas
	}
	if !c.Same(current) {
		return Refuse(400, 10058, "stream name already in use with a different configuration")
	}
	return nil
}

// Update returns the change that gives a stream these settings.
func (c *StreamConfig) Update(state *catalog.State, st *catalog.Stream,
	maxPayload int) (change catalog.StreamUpdate, err error) {
	if err := cmp.Or(ConfigOf(st).checkUpdate(c), c.checkFeasible(st)); err != nil {
		return change, err
	}
	change.Seal = c.Sealed && !st.Sealed
	if !slices.Equal(st.Subjects, c.Subjects) {
		change.Subjects = c.Subjects
		change.RemoveSubjects = slices.ContainsFunc(st.Subjects, func(f string) bool {
			return !slices.Contains(c.Subjects, f)
		})
	}
	if retention := c.NativeRetention(); retention != st.Retention {
		change.Retention = &retention
	}
	if c.Replicas != 0 && c.Replicas != int(st.Replicas) {
		if c.Replicas > max(len(state.Nodes), 1) {
			return change, Refuse(500, 10074, "the cluster has fewer nodes than the stream wants replicas, %d", c.Replicas)
		}
		change.Replicas = new(uint8(c.Replicas))
	}
	c.chooseLimit(ConfigOf(st), maxPayload)
	if c.limit != st.RecordLimit {
		change.RecordLimit = new(c.limit)
	}
	change.Notes, err = c.Notes()
	if err != nil {
		return change, err
	}
	switch keepLatest := c.keepLatest(st); {
	case keepLatest == st.KeepLatest:
	case keepLatest > 0:
		change.KeepLatest = &keepLatest
	default: // compaction cannot enforce the new limit per subject, so the stream stops being compacted
		change.Uncompact = true
		change.Notes = streamnotes.KafkaPolicy.Set(change.Notes, "")
	}
	return change, nil
}
