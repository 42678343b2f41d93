//go:build sim

package sim

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// kafkaMember sends single requests about partition 0 of a topic to one node, also after that node has lost its role.
type kafkaMember struct {
	*world
	client       *kgo.Client
	at           *machine
	group, topic string
	id           string
	instance     *string
	generation   int32
}

// kafkaMemberAt returns a client that has not joined its group.
func (w *world) kafkaMemberAt(at *machine, client *kgo.Client, group, topic string) *kafkaMember {
	return &kafkaMember{world: w, client: client, at: at, group: group, topic: topic, generation: -1}
}

// askKafka returns a response, or an error for the code that it has.
func askKafka[R kmsg.Response](m *kafkaMember, req kmsg.Request, code func(R) int16) (resp R, err error) {
	ctx, cancel := context.WithTimeout(m.ctx, 6*time.Second)
	defer cancel()
	got, err := m.client.SeedBrokers()[m.at.id-1].Request(ctx, req)
	if err != nil {
		return resp, err
	}
	return got.(R), kerr.ErrorForCode(code(got.(R)))
}

// join replaces the only member of the group, which is static.
func (m *kafkaMember) join() error {
	m.instance = new("only")
	protocol := kmsg.JoinGroupRequestProtocol{Name: "range", Metadata: (&kmsg.ConsumerMemberMetadata{Topics: []string{m.topic}}).AppendTo(nil)}
	joined, err := askKafka(m, &kmsg.JoinGroupRequest{Group: m.group, InstanceID: m.instance, SessionTimeoutMillis: 1_800_000,
		ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{protocol}}, func(r *kmsg.JoinGroupResponse) int16 { return r.ErrorCode })
	if err != nil {
		return err
	}
	m.id, m.generation = joined.MemberID, joined.Generation
	_, err = askKafka(m, &kmsg.SyncGroupRequest{Group: m.group, MemberID: m.id, InstanceID: m.instance, Generation: m.generation},
		func(r *kmsg.SyncGroupResponse) int16 { return r.ErrorCode })
	return err
}

func (m *kafkaMember) commit(offset int64) error {
	topic := kmsg.OffsetCommitRequestTopic{Topic: m.topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset}}}
	_, err := askKafka(m, &kmsg.OffsetCommitRequest{Group: m.group, MemberID: m.id, InstanceID: m.instance, Generation: m.generation,
		Topics: []kmsg.OffsetCommitRequestTopic{topic}}, func(r *kmsg.OffsetCommitResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
	return err
}

func (m *kafkaMember) fetch() (int64, error) {
	topic := kmsg.OffsetFetchRequestTopic{Topic: m.topic, Partitions: []int32{0}}
	got, err := askKafka(m, &kmsg.OffsetFetchRequest{Group: m.group, Topics: []kmsg.OffsetFetchRequestTopic{topic}},
		func(r *kmsg.OffsetFetchResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
	if err != nil {
		return 0, err
	}
	return got.Topics[0].Partitions[0].Offset, nil
}

// kafkaFencing has each member of a group replace the last one, and commit a higher offset. The replaced members continue
// to commit. After a member's commit, the group must never be at the offset of an earlier one.
func (r *trial) kafkaFencing() {
	r.create(&adminv1.Stream{Name: "fenced"})
	machines, committed := slices.Clone(r.machines), int64(-1)
	clients := []*kgo.Client{r.connectKafka(), r.connectKafka(), r.connectKafka()}
	work := func(m *kafkaMember, offset int64) {
		for r.load.Err() == nil {
			switch err := m.commit(offset); {
			case err == nil:
				committed = max(committed, offset)
				r.counts["commits"]++
			case errors.Is(err, kerr.FencedInstanceID), errors.Is(err, kerr.UnknownMemberID):
				r.counts["fenced"]++
				return
			default:
				m.at = pick(machines...)
			}
			time.Sleep(rand.N(400 * time.Millisecond))
		}
	}
	r.goWriter("the Kafka members", func() {
		for offset := 0; r.pause(300 * time.Millisecond); {
			if m := r.kafkaMemberAt(pick(machines...), clients[offset%len(clients)], "fenced", "fenced"); m.join() == nil {
				go work(m, int64(offset))
				offset++
			}
		}
	})
	checker := r.connectKafka()
	for _, at := range machines {
		r.goWriter("the check of the Kafka offset", func() {
			for m := r.kafkaMemberAt(at, checker, "fenced", "fenced"); r.pause(200 * time.Millisecond); {
				least := committed
				if got, err := m.fetch(); err == nil && got < least {
					r.fail("unfenced", "the group is at offset %d after a later member has committed %d", got, least)
				}
			}
		})
	}
}
