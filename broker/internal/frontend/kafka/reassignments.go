package kafka

import (
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
)

// listReassignments names the partitions whose replicas move, or wait for their turn to reach the replication factor.
// It leaves out topics that do not exist, or that the client may not see.
func (c *conn) listReassignments(
	req *kmsg.ListPartitionReassignmentsRequest, resp *kmsg.ListPartitionReassignmentsResponse,
) {
	resp.ErrorCode, resp.ErrorMessage = c.failure(c.caller.May(auth.Describe, ""))
	if resp.ErrorCode != 0 {
		return
	}
	asked := make(map[string][]int32)
	for _, t := range req.Topics {
		asked[t.Topic] = append(asked[t.Topic], t.Partitions...)
	}
	state := c.server.Catalog.State()
	sees := c.server.guard.Sees(&c.id)
	var targets map[uint64][]uint64 // by group
	for _, st := range state.Living() {
		result := kmsg.ListPartitionReassignmentsResponseTopic{Topic: st.Name}
		for i := range st.Partitions {
			partition := &st.Partitions[i]
			settled := partition.Target == nil && len(partition.Nodes) == int(st.Replicas)
			notAsked := req.Topics != nil && !slices.Contains(asked[st.Name], int32(i))
			if settled || notAsked || !sees(st) {
				continue
			}
			if targets == nil {
				targets = make(map[uint64][]uint64)
				for _, m := range state.Ahead() {
					targets[m.Group] = m.Target
				}
			}
			current := completeReplicas(partition)
			wants := brokerIDs(targets[partition.Group])
			adding := missingFrom(current, wants)
			removing := missingFrom(wants, current)
			if len(wants) > 0 && len(adding)+len(removing) > 0 {
				result.Partitions = append(result.Partitions, kmsg.ListPartitionReassignmentsResponseTopicPartition{
					Partition:        int32(i),
					Replicas:         slices.Concat(wants, removing),
					AddingReplicas:   adding,
					RemovingReplicas: removing,
				})
			}
		}
		if result.Partitions != nil {
			resp.Topics = append(resp.Topics, result)
		}
	}
}

// alterReassignments changes the replication factor of topics, for which Kafka has no other request.
func (c *conn) alterReassignments(
	req *kmsg.AlterPartitionAssignmentsRequest, resp *kmsg.AlterPartitionAssignmentsResponse,
) {
	find := finder{conn: c}
	for _, t := range req.Topics {
		code, message := c.changeFailure(notApplied, inTopic(t.Topic, find.reassign(&t)))
		result := kmsg.AlterPartitionAssignmentsResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			result.Partitions = append(result.Partitions, kmsg.AlterPartitionAssignmentsResponseTopicPartition{
				Partition:    p.Partition,
				ErrorCode:    code,
				ErrorMessage: message,
			})
			message = nil // once is enough, and a request may have many partitions
		}
		resp.Topics = append(resp.Topics, result)
	}
}

// reassign sets the replication factor that an assignment for one topic asks for.
func (f *finder) reassign(t *kmsg.AlterPartitionAssignmentsRequestTopic) error {
	st, err := f.stream(t.Topic)
	if err != nil {
		return err
	}
	factor, err := factorIn(t, st, func(id int32) bool {
		return f.server.Catalog.State().Nodes[uint64(id)] != nil || uint64(id) == f.server.Identity.Node
	})
	if err != nil {
		return err
	}
	const validateOnly = false
	return f.update(st, catalog.StreamUpdate{Replicas: &factor}, validateOnly)
}

// factorIn returns the replication factor that an assignment asks for, or an error if it asks for any other change.
func factorIn(
	t *kmsg.AlterPartitionAssignmentsRequestTopic, st *catalog.Stream, exists func(broker int32) bool,
) (uint8, error) {
	invalid := func(format string, args ...any) (uint8, error) {
		return 0, refused(kerr.InvalidReplicaAssignment,
			format+" A reassignment can only change the replication factor of a whole topic: "+
				"Tidewire places replicas by itself. To move them, use tidewire cluster.", args...)
	}
	named := make(map[int32]bool)
	for _, p := range t.Partitions {
		if p.Partition < 0 || int(p.Partition) >= len(st.Partitions) {
			return 0, refused(kerr.UnknownTopicOrPartition, "Topic %s has no partition %d.", st.Name, p.Partition)
		}
		named[p.Partition] = true
		current := completeReplicas(&st.Partitions[p.Partition])
		wants := p.Replicas
		switch {
		case wants == nil:
			return invalid("A reassignment cannot be cancelled; ask for the earlier number of replicas.")
		case len(wants) == 0 || len(wants) > math.MaxUint8 ||
			len(slices.Compact(slices.Sorted(slices.Values(wants)))) < len(wants):
			return invalid("Partition %d needs at least one replica, and each broker only once.", p.Partition)
		case slices.ContainsFunc(wants, func(id int32) bool { return !exists(id) }):
			return invalid("The replicas %v of partition %d name a broker that does not exist.", wants, p.Partition)
		case len(wants) != len(t.Partitions[0].Replicas):
			return invalid("Partitions %d and %d would have different numbers of replicas.", t.Partitions[0].Partition,
				p.Partition)
		case len(missingFrom(current, wants)) > 0 && len(missingFrom(wants, current)) > 0, // it replaces a broker
			len(current) == len(wants) && !slices.Equal(current, wants): // it reorders them
			return invalid("Partition %d would move from %v to %v.", p.Partition, current, wants)
		}
	}
	if len(named) < len(st.Partitions) {
		return invalid("The request names %d of the %d partitions of %s.", len(named), len(st.Partitions), st.Name)
	}
	return uint8(len(t.Partitions[0].Replicas)), nil
}

// completeReplicas returns the brokers that have all records of a partition. Metadata names these.
func completeReplicas(at *catalog.Partition) []int32 {
	return missingFrom(brokerIDs(at.Joining), brokerIDs(at.Nodes))
}

func brokerIDs(nodes []uint64) (ids []int32) {
	for _, node := range nodes {
		ids = append(ids, int32(node))
	}
	return ids
}

// missingFrom returns those of the wanted IDs that the list lacks.
func missingFrom(list, wanted []int32) []int32 {
	return slices.DeleteFunc(slices.Clone(wanted), func(id int32) bool { return slices.Contains(list, id) })
}
