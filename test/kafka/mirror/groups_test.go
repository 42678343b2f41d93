package mirror

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestOffsetsOfGroups(t *testing.T) {
	m := newMoving(t, 3, nil)
	group, first := "billing-"+m.topic, m.topic
	for partition := range int32(3) {
		m.produce(numbered(partition, "record", 5)...)
	}
	m.commit(group, map[int32]int64{0: 2, 1: 99})
	m.commit("no name\nof ours", map[int32]int64{0: 1})
	m.once("and 2 consumers")
	m.hasOffsets("no name\nof ours", map[int32]int64{0: 1})
	m.hasOffsets(group, map[int32]int64{0: 2, 1: 5}) // in partition 2, auto.offset.reset still decides

	m.commit(group, map[int32]int64{0: 4, 1: 3, 2: 0})
	m.once("is further at the target than at the source")
	m.hasOffsets(group, map[int32]int64{0: 4, 1: 5, 2: 0})

	m.topic += "-second" // the group reads both
	m.must(m.kafka.CreateTopic(m.topic, 1, nil))
	m.connect()
	m.produce(numbered(0, "record", 5)...)
	m.commit(group, map[int32]int64{0: 1})
	m.ends(m.mirror("--once", "--no-consumers"), 0, "and 0 consumers")
	m.hasOffsets(group, nil)
	member := m.client(m.to, kgo.ConsumerGroup(group), kgo.ConsumeTopics(first), kgo.DisableAutoCommit())
	m.poll(member, 1)
	m.once("and 0 consumers", "is not copied while the group has members at the target")
	member.Close()
	m.once("and 1 consumer")
	m.hasOffsets(group, map[int32]int64{0: 1})
	m.topic = first
	m.hasOffsets(group, map[int32]int64{0: 4, 1: 5, 2: 0})
}

// Kafka lists all groups to a user who may describe the cluster, and refuses to tell more of some.
func TestGroupsOfOthers(t *testing.T) {
	m := newMoving(t, 1, nil)
	m.produce(numbered(0, "record", 5)...)
	for _, group := range []string{"ours-" + m.topic, "theirs", "others"} {
		m.commit(group, map[int32]int64{0: 2})
	}
	m.kafka.Fault(kfake.Fault{Group: "theirs", Err: kerr.GroupAuthorizationFailed, Count: -1, Keys: []kmsg.Key{kmsg.FindCoordinator}},
		kfake.Fault{Group: "others", Err: kerr.GroupAuthorizationFailed, Count: -1, Keys: []kmsg.Key{kmsg.OffsetFetch}})
	m.once("and 1 consumer", "consumer theirs is not copied", "consumer others is not copied")
	m.hasOffsets("ours-"+m.topic, map[int32]int64{0: 2})
}

func TestTargetWithoutKafka(t *testing.T) {
	m := newMoving(t, 1, nil)
	m.ownNode(false)
	m.produce(numbered(0, "record", 5)...)
	m.once("copied 5 records")
	m.commit("billing", map[int32]int64{0: 1})
	c := m.mirror()
	m.soon("the mirror names the setting", func() bool { return strings.Contains(c.output(), "set kafka.enabled") })
}

// TestGuide runs the commands of the guide. A group then gets at the target exactly those records that it has not read at the source.
func TestGuide(t *testing.T) {
	m := newMoving(t, 1, nil)
	m.ownNode(true)
	m.topic = "orders"
	m.must(m.kafka.CreateTopic(m.topic, 2, nil))
	m.connect()
	for partition := range int32(2) {
		m.begin(numbered(partition, "aborted", 7)...)(kgo.TryAbort)
		m.begin(numbered(partition, "order", 500)...)(kgo.TryCommit)
	}
	asBilling := []kgo.Opt{kgo.ConsumerGroup("billing"), kgo.ConsumeTopics(m.topic), kgo.DisableAutoCommit()}
	billing := m.client(m.from, asBilling...)
	read := m.poll(billing, 300)
	m.must(billing.CommitUncommittedOffsets(m.ctx))

	page, err := os.ReadFile("../../../docs/guides/mirror.md")
	m.must(err)
	_, part, _ := strings.Cut(string(page), "\n## From Kafka to Tidewire")
	part, _, _ = strings.Cut(part, "\n## ")
	part = strings.NewReplacer("old1:9092,old2:9092", m.from, "new:7420", m.to).Replace(part)
	blocks := regexp.MustCompile("(?s)```sh\n(.*?)\n```\n\n```text\n(.*?)\n```").FindAllStringSubmatch(part, -1)
	if len(blocks) != 2 {
		t.Fatalf("the guide has %d commands with their output", len(blocks))
	}
	prints := func(c *command, lines string) bool {
		return !slices.ContainsFunc(strings.Split(lines, "\n"), func(line string) bool { return !strings.Contains(c.output(), line+"\n") })
	}
	follower := m.start(strings.Fields(blocks[0][1])[1:]...)
	m.soon("the mirror prints "+blocks[0][2], func() bool { return prints(follower, blocks[0][2]) })
	if err := m.client(m.to).ProduceSync(m.ctx, &kgo.Record{}).FirstErr(); err == nil || m.ctx.Err() != nil {
		t.Fatalf("a producer at the mirror gets %v", err)
	}

	m.produce(numbered(1, "late", 10)...) // the programs go on, and then stop
	read = append(read, m.poll(billing, 400)...)
	m.must(billing.CommitUncommittedOffsets(m.ctx))
	billing.Close()
	m.ends(m.start(strings.Fields(blocks[1][1])[1:]...), 0, strings.Split(blocks[1][2], "\n")...)
	m.ends(follower, 0, "was promoted")

	read = append(read, m.poll(m.client(m.to, asBilling...), 310)...)
	if slices.Sort(read); !slices.Equal(read, m.poll(m.client(m.from, kgo.ConsumeTopics(m.topic)), 1010)) {
		t.Error("the group has not read each record once")
	}
	r, err := m.client(m.to).ProduceSync(m.ctx, &kgo.Record{Partition: 0}).First()
	if got := fmt.Sprint(r.Offset, err); got != "509 <nil>" {
		t.Errorf("the next record gets the offset %s", got)
	}
}

// A second cluster gets the groups of a Tidewire cluster through Kafka's protocol too.
func TestTidewireAsSource(t *testing.T) {
	m := newMoving(t, 1, nil)
	m.ownNode(true)
	m.from, m.to = m.to, shared
	m.connect()
	_, err := m.admin.CreateTopic(m.ctx, 2, -1, nil, m.topic)
	m.must(err)
	m.produce(numbered(1, "record", 5)...)
	m.commit("standby-"+m.topic, map[int32]int64{1: 3})
	m.once("copied 5 records and 1 consumer")
	m.same(5)
	m.hasOffsets("standby-"+m.topic, map[int32]int64{1: 3})
}
