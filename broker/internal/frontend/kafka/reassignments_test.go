//go:build sim

package kafka_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
)

// reassign gives the partitions of a topic these replicas, from 0 on.
func (c *rawClient) reassign(topic string, want *kerr.Error, words string, replicas ...[]int32) {
	c.t.Helper()
	t := kmsg.AlterPartitionAssignmentsRequestTopic{Topic: topic}
	for i, r := range replicas {
		t.Partitions = append(t.Partitions, kmsg.AlterPartitionAssignmentsRequestTopicPartition{Partition: int32(i), Replicas: r})
	}
	req := &kmsg.AlterPartitionAssignmentsRequest{Topics: []kmsg.AlterPartitionAssignmentsRequestTopic{t}}
	told := askRaw[*kmsg.AlterPartitionAssignmentsResponse](c, req).Topics[0].Partitions
	wantCode(c.t, told[0].ErrorCode, told[0].ErrorMessage, want, words)
	wantCode(c.t, told[len(replicas)-1].ErrorCode, nil, want, "")
}

func (c *rawClient) reassignments(topics ...kmsg.ListPartitionReassignmentsRequestTopic) (all []string) {
	told := askRaw[*kmsg.ListPartitionReassignmentsResponse](c, &kmsg.ListPartitionReassignmentsRequest{Topics: topics})
	wantCode(c.t, told.ErrorCode, told.ErrorMessage, nil, "")
	for _, t := range told.Topics {
		for _, p := range t.Partitions {
			all = append(all, fmt.Sprintf("%s %d: %d +%d -%d", t.Topic, p.Partition, len(p.Replicas), len(p.AddingReplicas), len(p.RemovingReplicas)))
		}
	}
	return all
}

func TestReassignmentChangesTheReplicationFactor(t *testing.T) {
	nodes := nodetest.StartCluster(t, 3, withDoor)
	c := dialRaw(t, nodes[0])
	topic := topicWith("a", 2)
	topic.ReplicationFactor = 1
	wantCode(t, c.tryCreate(topic).ErrorCode, nil, nil, "")
	replicas := func(partition int) []int32 { return c.metadata("a").Topics[0].Partitions[partition].Replicas }
	first, second, all := replicas(0), replicas(1), []int32{1, 2, 3}
	other := []int32{first[0]%3 + 1}

	invalid := kerr.InvalidReplicaAssignment
	c.reassign("a", invalid, "would move", other, second)
	c.reassign("a", invalid, "1 of the 2 partitions", all)
	c.reassign("a", invalid, "different numbers", all, second)
	c.reassign("a", invalid, "cancelled", nil, nil)
	c.reassign("a", invalid, "only once", slices.Concat(first, first), all)
	c.reassign("a", invalid, "does not exist", append(first, 9), append(second, 9))
	c.reassign("a", kerr.UnknownTopicOrPartition, "no partition 2", all, all, all)
	c.reassign("b", kerr.UnknownTopicOrPartition, "", all)
	c.reassign("a", nil, "", first, second)
	if got := c.reassignments(); got != nil {
		t.Fatal(got)
	}

	// As Terraform's provider does: once nothing is listed, all partitions must have the new number.
	change := func(moving string, to ...[]int32) {
		t.Helper()
		c.reassign("a", nil, "", to...)
		if got := c.reassignments(kmsg.ListPartitionReassignmentsRequestTopic{Topic: "a", Partitions: []int32{1}}); !slices.Equal(got, []string{moving}) {
			t.Errorf("%q, want %q", got, moving)
		}
		nodetest.Eventually(t, "no reassignment is left", func() bool { return c.reassignments() == nil })
		if len(replicas(0)) != len(to[0]) || len(replicas(1)) != len(to[0]) {
			t.Fatalf("the replicas are %v and %v", replicas(0), replicas(1))
		}
	}
	change("a 1: 3 +2 -0", all, all)
	c.reassign("a", invalid, "would move", append(replicas(0)[1:], replicas(0)[0]), replicas(1)) // another preferred leader
	change("a 1: 3 +0 -1", replicas(0)[:2], replicas(1)[:2])
}
