package jsapi

import (
	"cmp"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/streamnotes"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/importnames"
)

// ParseStreamRequest is ParseStreamConfig for a request whose subject names the stream.
func ParseStreamRequest(name string, data []byte) (*StreamConfig, error) {
	c, err := ParseStreamConfig(data)
	if err == nil && c.Name != name {
		return nil, Refuse(400, 10056, "stream name in subject does not match request")
	}
	return c, err
}

// Spec returns the new stream that has these settings. maxPayload is that of this node.
func (c *StreamConfig) Spec(catalog *cluster.State, maxPayload int) (cluster.StreamSpec, error) {
	if nodes := max(len(catalog.Nodes), 1); c.Replicas > nodes {
		return cluster.StreamSpec{}, Refuse(500, 10074, "the cluster has %d nodes, and the stream wants %d replicas", nodes, c.Replicas)
	}
	name := importnames.StreamName(c.Name)
	if name != c.Name { // an older node would not find the stream
		if err := catalog.AllRead(cluster.FormatUpgrade); err != nil {
			return cluster.StreamSpec{}, err
		}
	}
	c.chooseLimit(catalog, nil, maxPayload)
	notes, err := c.Notes()
	return cluster.StreamSpec{Name: name, Subjects: c.Subjects, Partitions: 1, Replicas: uint8(c.Replicas),
		Retention: c.NativeRetention(), KeepLatest: c.keepLatest(nil), RecordLimit: c.limit, Notes: notes}, cmp.Or(err, c.Possible(catalog, nil))
}

// Finds returns an error unless an existing stream is the one that a client asks to create.
func (c *StreamConfig) Finds(st *cluster.Stream) error {
	if err := Served(st); err != nil {
		return err
	}
	has := ConfigOf(st)
	if c.Replicas == 0 {
		c.Replicas = has.Replicas
	}
	if !c.Same(has) {
		return Refuse(400, 10058, "stream name already in use with a different configuration")
	}
	return nil
}

// Update returns the change that gives a stream these settings.
func (c *StreamConfig) Update(catalog *cluster.State, st *cluster.Stream, maxPayload int) (change cluster.StreamUpdate, err error) {
	if err := cmp.Or(ConfigOf(st).Changes(c), c.Possible(catalog, st)); err != nil {
		return change, err
	}
	change.Seal = c.Sealed && !st.Sealed
	if !slices.Equal(st.Subjects, c.Subjects) {
		change.Subjects = c.Subjects
		change.RemoveSubjects = slices.ContainsFunc(st.Subjects, func(f string) bool { return !slices.Contains(c.Subjects, f) })
	}
	if keep := c.NativeRetention(); keep != st.Retention {
		change.Retention = &keep
	}
	if c.Replicas != 0 && c.Replicas != int(st.Replicas) {
		if c.Replicas > max(len(catalog.Nodes), 1) {
			return change, Refuse(500, 10074, "the cluster has fewer nodes than the stream wants replicas, %d", c.Replicas)
		}
		change.Replicas = new(uint8(c.Replicas))
	}
	if c.chooseLimit(catalog, ConfigOf(st), maxPayload); c.limit != st.RecordLimit {
		change.RecordLimit = new(c.limit)
	}
	if change.Notes, err = c.Notes(); err != nil {
		return change, err
	}
	switch per := c.keepLatest(st); {
	case per == st.KeepLatest:
	case per > 0:
		change.KeepLatest = &per
	default:
		change.Uncompact, change.Notes = true, streamnotes.KafkaPolicy.Set(change.Notes, "")
		err = catalog.AllRead(cluster.FormatUpgrade)
	}
	return change, err
}
