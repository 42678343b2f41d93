//go:build sim || faults

package conformance_test

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/interop/kafkarecord"
	"github.com/tidewire/tidewire/proto/wire"
)

var kafkaDoor = &adapter[*kafkaClient]{
	description: description{
		name:     "Kafka",
		requests: func(t *testing.T) []string { return inSource(t, "../kafka/requests.go", `(?m)^\t\tkmsg\.(\w+): `) },
		lacks: map[operation]string{restore: "a client cannot choose offsets", newest: "a client reads by offset only",
			erase: "a client can delete only the oldest records"},
		beside: map[string]string{
			"they concern the connection, and no stream":      "ApiVersions DescribeCluster SASLHandshake SASLAuthenticate InitProducerID",
			"they describe, and return no record":             "DescribeConfigs DescribeLogDirs ListGroups DescribeGroups DescribeACLs ListPartitionReassignments",
			"it changes where the records are, and not which": "AlterPartitionAssignments",
		},
	},
	dial: dialKafka,
	do: []way[*kafkaClient]{
		{route{publish, "Produce", "Metadata Produce"}, (*kafkaClient).produce},
		{route{put, "Produce", "Produce"}, (*kafkaClient).produce},
		{route{read, "Fetch", "ListOffsets Fetch"}, (*kafkaClient).readAll},
		{route{get, "Fetch", "Fetch"}, func(k *kafkaClient, c *cell) ([]string, error) {
			records, _, err := k.fetch(c, int64(c.offset))
			if errors.Is(err, kerr.OffsetOutOfRange) {
				return nil, nil
			} else if len(records) == 0 || records[0].Offset != int64(c.offset) {
				return nil, err
			}
			return values(records[0].Value), err
		}},
		{route{consume, "group", "FindCoordinator JoinGroup SyncGroup Heartbeat OffsetFetch OffsetCommit LeaveGroup"}, (*kafkaClient).consume},
		{route{createStream, "CreateTopics", "CreateTopics"}, func(k *kafkaClient, c *cell) ([]string, error) {
			return failure(ask(k, c, k.home, &kmsg.CreateTopicsRequest{TimeoutMillis: kafkaPatience,
				Topics: []kmsg.CreateTopicsRequestTopic{{Topic: c.other(), NumPartitions: 1, ReplicationFactor: -1}}},
				func(r *kmsg.CreateTopicsResponse) int16 { return r.Topics[0].ErrorCode }))
		}},
		{route{updateStream, "AlterConfigs", "AlterConfigs"}, func(k *kafkaClient, c *cell) ([]string, error) {
			return failure(ask(k, c, k.home, &kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic,
				ResourceName: c.name, Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: "retention.ms", Value: new("3600000")}}}}},
				func(r *kmsg.AlterConfigsResponse) int16 { return r.Resources[0].ErrorCode }))
		}},
		{route{updateStream, "IncrementalAlterConfigs", "IncrementalAlterConfigs"}, func(k *kafkaClient, c *cell) ([]string, error) {
			return failure(ask(k, c, k.home, &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic,
				ResourceName: c.name, Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "retention.ms", Value: new("3600000")}}}}},
				func(r *kmsg.IncrementalAlterConfigsResponse) int16 { return r.Resources[0].ErrorCode }))
		}},
		{route{updateStream, "CreatePartitions", "CreatePartitions"}, func(k *kafkaClient, c *cell) ([]string, error) {
			return failure(ask(k, c, k.home, &kmsg.CreatePartitionsRequest{TimeoutMillis: kafkaPatience, Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: c.name, Count: 2}}},
				func(r *kmsg.CreatePartitionsResponse) int16 { return r.Topics[0].ErrorCode }))
		}},
		{route{deleteStream, "DeleteTopics", "DeleteTopics"}, func(k *kafkaClient, c *cell) ([]string, error) {
			return failure(ask(k, c, k.home, &kmsg.DeleteTopicsRequest{TimeoutMillis: kafkaPatience, TopicNames: []string{c.name},
				Topics: []kmsg.DeleteTopicsRequestTopic{{Topic: &c.name}}},
				func(r *kmsg.DeleteTopicsResponse) int16 { return r.Topics[0].ErrorCode }))
		}},
		{route{purge, "DeleteRecords", "DeleteRecords"}, func(k *kafkaClient, c *cell) ([]string, error) {
			return failure(ask(k, c, k.leader, &kmsg.DeleteRecordsRequest{TimeoutMillis: kafkaPatience,
				Topics: []kmsg.DeleteRecordsRequestTopic{{Topic: c.name, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: int64(c.end - 1)}}}}},
				func(r *kmsg.DeleteRecordsResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode }))
		}},
		{route{seekConsumer, "OffsetCommit", "OffsetCommit"}, func(k *kafkaClient, c *cell) ([]string, error) {
			return nil, k.commit(c, c.consumer(), outsider, c.end)
		}},
		{route{removeConsumer, "DeleteGroups", "DeleteGroups"}, func(k *kafkaClient, c *cell) ([]string, error) {
			return failure(ask(k, c, k.coordinator, &kmsg.DeleteGroupsRequest{Groups: []string{c.consumer()}},
				func(r *kmsg.DeleteGroupsResponse) int16 { return r.Groups[0].ErrorCode }))
		}},
		{route{removeConsumer, "OffsetDelete", "OffsetDelete"}, func(k *kafkaClient, c *cell) ([]string, error) {
			return failure(ask(k, c, k.coordinator, &kmsg.OffsetDeleteRequest{Group: c.consumer(),
				Topics: []kmsg.OffsetDeleteRequestTopic{{Topic: c.name, Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{}}}}},
				func(r *kmsg.OffsetDeleteResponse) int16 {
					if r.ErrorCode != 0 {
						return r.ErrorCode
					}
					return r.Topics[0].Partitions[0].ErrorCode
				}))
		}},
	},
}

const kafkaPatience = int32(Patience / time.Millisecond)

// kafkaClient sends each request once, to the node that a client of Kafka would choose. A user who reaches only one node sends all there.
type kafkaClient struct {
	*kgo.Client
	id string
}

func dialKafka(u *user) *kafkaClient {
	k := &kafkaClient{id: rand.Text()}
	dial := new(net.Dialer).DialContext
	if u.certs != "" {
		dial = (&tls.Dialer{Config: u.tls("")}).DialContext
	}
	var login []sasl.Mechanism
	if creds.IsJWT(u.token) {
		login = append(login, oauth.Auth{Token: u.token}.AsMechanism())
	} else if u.token != "" {
		login = append(login, plain.Auth{User: "token", Pass: u.token}.AsMechanism())
	}
	var err error
	k.Client, err = kgo.NewClient(kgo.SeedBrokers(u.node.Addr().String()), kgo.ClientID(k.id), kgo.RequestRetries(0), kgo.RequestTimeoutOverhead(Patience),
		kgo.SASL(login...), kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
			if u.pinned {
				address = u.node.Addr().String()
			}
			return dial(ctx, network, address)
		}))
	if err != nil {
		u.t.Fatal(err)
	}
	u.t.Cleanup(k.Close)
	return k
}

// ask sends a request to the node that at chooses. code finds the code in the response.
func ask[A kmsg.Response](k *kafkaClient, c *cell, at func(*cell) (*kgo.Broker, error), request kmsg.Request, code func(A) int16) (answer A, err error) {
	node, err := at(c)
	if err != nil {
		return answer, err
	}
	got, err := node.Request(c.ctx, request)
	if err != nil {
		return answer, err
	}
	return got.(A), k.explain(c, code(got.(A)))
}

// explain returns the error for a code, with the words that `tidewire why` would show.
func (k *kafkaClient) explain(c *cell, code int16) error {
	if code == 0 {
		return nil
	}
	err, words := kerr.TypedErrorForCode(code), ""
	for _, n := range c.site.nodes {
		for _, r := range n.Failures.Recent() {
			if r.Client == k.id && r.Code == err.Message {
				words += r.Words
			}
		}
	}
	like := wire.CodeInternal
	switch err {
	case kerr.TopicAuthorizationFailed, kerr.GroupAuthorizationFailed:
		like = wire.CodeDenied
	case kerr.NotLeaderForPartition, kerr.LeaderNotAvailable, kerr.NotController, kerr.NotCoordinator, kerr.CoordinatorNotAvailable, kerr.CoordinatorLoadInProgress, kerr.UnknownMemberID:
		like = wire.CodeNotLeader
	case kerr.RequestTimedOut:
		like = wire.CodeUnknownOutcome
	case kerr.KafkaStorageError: // a client asks for the leader again
		if like = wire.CodeDataLoss; strings.Contains(words, "corrupt on this node") {
			like = wire.CodeNotLeader
		}
	}
	return fmt.Errorf("%w %s (%s)", err, words, idOf(like))
}

func (k *kafkaClient) home(*cell) (*kgo.Broker, error) { return k.SeedBrokers()[0], nil }

func (k *kafkaClient) leader(c *cell) (*kgo.Broker, error) {
	got, err := ask(k, c, k.home, &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &c.name}}}, func(r *kmsg.MetadataResponse) int16 {
		if t := r.Topics[0]; t.ErrorCode == 0 {
			return t.Partitions[c.partition].ErrorCode
		}
		return r.Topics[0].ErrorCode
	})
	if err != nil {
		return nil, err
	}
	return k.Broker(int(got.Topics[0].Partitions[c.partition].Leader)), nil
}

func (k *kafkaClient) coordinator(c *cell) (*kgo.Broker, error) {
	got, err := ask(k, c, k.home, &kmsg.FindCoordinatorRequest{CoordinatorKey: c.consumer()}, func(r *kmsg.FindCoordinatorResponse) int16 { return r.ErrorCode })
	if err != nil {
		return nil, err
	}
	return k.Broker(int(got.NodeID)), nil
}

func (k *kafkaClient) produce(c *cell) ([]string, error) {
	r := kmsg.Record{Key: c.record.Key, Value: c.record.Value, Headers: []kmsg.Header{{Key: kafkarecord.SubjectHeader, Value: []byte(c.record.Subject)}}}
	for _, h := range c.record.Headers {
		r.Headers = append(r.Headers, kmsg.Header{Key: h.Name, Value: h.Value})
	}
	r.Length = int32(len(r.AppendTo(nil)) - 1) // a length of 0 takes one byte
	batch := (&kmsg.RecordBatch{Magic: 2, ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1, NumRecords: 1, Records: r.AppendTo(nil)}).AppendTo(nil)
	binary.BigEndian.PutUint32(batch[8:], uint32(len(batch)-12))
	binary.BigEndian.PutUint32(batch[17:], crc32.Checksum(batch[21:], crc32.MakeTable(crc32.Castagnoli)))
	return failure(ask(k, c, k.leader, &kmsg.ProduceRequest{Acks: -1, TimeoutMillis: kafkaPatience,
		Topics: []kmsg.ProduceRequestTopic{{Topic: c.name, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}}}},
		func(r *kmsg.ProduceResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode }))
}

func (k *kafkaClient) fetch(c *cell, from int64) (records []*kgo.Record, next int64, err error) {
	request, one := kmsg.NewPtrFetchRequest(), kmsg.NewFetchRequestTopicPartition()
	one.Partition, one.FetchOffset, one.PartitionMaxBytes = int32(c.partition), from, 1<<20
	request.MaxWaitMillis, request.Topics = 100, []kmsg.FetchRequestTopic{{Topic: c.name, Partitions: []kmsg.FetchRequestTopicPartition{one}}}
	got, err := ask(k, c, k.leader, request, func(r *kmsg.FetchResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
	if err != nil {
		return nil, from, err
	}
	part, next := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Offset: from}, &got.Topics[0].Partitions[0], kgo.DefaultDecompressor(), nil)
	return part.Records, next, part.Err
}

func (k *kafkaClient) readAll(c *cell) (got []string, err error) {
	const earliest = -2
	start, err := ask(k, c, k.leader, &kmsg.ListOffsetsRequest{ReplicaID: -1,
		Topics: []kmsg.ListOffsetsRequestTopic{{Topic: c.name, Partitions: []kmsg.ListOffsetsRequestTopicPartition{{CurrentLeaderEpoch: -1, Timestamp: earliest}}}}},
		func(r *kmsg.ListOffsetsResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
	if err != nil {
		return nil, err
	}
	for at := start.Topics[0].Partitions[0].Offset; !ended(got) && err == nil; {
		var records []*kgo.Record
		records, at, err = k.fetch(c, at)
		for _, r := range records {
			got = append(got, values(r.Value)...)
		}
	}
	return got, err
}

// outsider commits without being a member.
var outsider = &kmsg.JoinGroupResponse{Generation: -1}

func (k *kafkaClient) commit(c *cell, group string, member *kmsg.JoinGroupResponse, offset uint64) error {
	_, err := ask(k, c, k.coordinator, &kmsg.OffsetCommitRequest{Group: group, Generation: member.Generation, MemberID: member.MemberID,
		Topics: []kmsg.OffsetCommitRequestTopic{{Topic: c.name, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: int64(offset), LeaderEpoch: -1}}}}},
		func(r *kmsg.OffsetCommitResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
	return err
}

// consume is the only member of a group. It commits before it reads too, because a Fetch does not name the group.
func (k *kafkaClient) consume(c *cell) (got []string, err error) {
	group := c.joins()
	join := &kmsg.JoinGroupRequest{Group: group, SessionTimeoutMillis: kafkaPatience, RebalanceTimeoutMillis: kafkaPatience, ProtocolType: "consumer",
		Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: (&kmsg.ConsumerMemberMetadata{Topics: []string{c.name}}).AppendTo(nil)}}}
	joined := func(r *kmsg.JoinGroupResponse) int16 { join.MemberID = r.MemberID; return r.ErrorCode }
	me, err := ask(k, c, k.coordinator, join, joined)
	if errors.Is(err, kerr.MemberIDRequired) {
		me, err = ask(k, c, k.coordinator, join, joined)
	}
	if err != nil {
		return nil, err
	}
	defer func() {
		_, left := ask(k, c, k.coordinator, &kmsg.LeaveGroupRequest{Group: group, Members: []kmsg.LeaveGroupRequestMember{{MemberID: me.MemberID}}},
			func(r *kmsg.LeaveGroupResponse) int16 { return r.ErrorCode })
		err = errors.Join(err, left)
	}()
	mine := &kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: c.name, Partitions: []int32{0}}}}
	if _, err := ask(k, c, k.coordinator, &kmsg.SyncGroupRequest{Group: group, Generation: me.Generation, MemberID: me.MemberID,
		GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberID: me.MemberID, MemberAssignment: mine.AppendTo(nil)}}},
		func(r *kmsg.SyncGroupResponse) int16 { return r.ErrorCode }); err != nil {
		return nil, err
	}
	if _, err := ask(k, c, k.coordinator, &kmsg.HeartbeatRequest{Group: group, Generation: me.Generation, MemberID: me.MemberID},
		func(r *kmsg.HeartbeatResponse) int16 { return r.ErrorCode }); err != nil {
		return nil, err
	}
	if _, err := ask(k, c, k.coordinator, &kmsg.OffsetFetchRequest{Group: group, Topics: []kmsg.OffsetFetchRequestTopic{{Topic: c.name, Partitions: []int32{0}}}},
		func(r *kmsg.OffsetFetchResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode }); err != nil {
		return nil, err
	}
	if err := k.commit(c, group, me, 0); err != nil {
		return nil, err
	}
	if got, err = k.readAll(c); err != nil {
		return got, err
	}
	return got, k.commit(c, group, me, c.end)
}
