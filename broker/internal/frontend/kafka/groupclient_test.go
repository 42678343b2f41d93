package kafka_test

import (
	"crypto/tls"
	"encoding/binary"
	"io"
	"net"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth/creds"
)

// groupClient sends single requests about one group to one node. Unlike a library, it repeats none.
type groupClient struct {
	t    *testing.T
	conn net.Conn

	group      string
	member     string
	instance   *string
	generation int32
}

// dialGroup connects to a node; with a directory of certificates, through TLS.
func dialGroup(t *testing.T, n *node.Node, group string, certs ...string) *groupClient {
	t.Helper()
	conn, err := net.Dial("tcp", n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	g := &groupClient{t: t, conn: conn, group: group, generation: -1}
	for _, path := range certs {
		dir, err := creds.Open(path, creds.Client)
		if err != nil {
			t.Fatal(err)
		}
		config := dir.ClientConfig("127.0.0.1", "")
		config.NextProtos = nil
		g.conn = tls.Client(conn, config)
	}
	return g
}

// send sends a request, and returns a function that waits for its response.
func (g *groupClient) send(req kmsg.Request) func() kmsg.Response {
	g.t.Helper()
	_ = g.conn.SetDeadline(time.Now().Add(Patience))
	if _, err := g.conn.Write(kmsg.NewRequestFormatter(kmsg.FormatterClientID("test")).AppendRequest(nil, req, 1)); err != nil {
		g.t.Fatal(err)
	}
	return func() kmsg.Response {
		g.t.Helper()
		var size uint32
		if err := binary.Read(g.conn, binary.BigEndian, &size); err != nil {
			g.t.Fatal(err)
		}
		frame, resp, header := make([]byte, size), req.ResponseKind(), 4
		if resp.IsFlexible() {
			header++
		}
		if _, err := io.ReadFull(g.conn, frame); err != nil {
			g.t.Fatal(err)
		}
		if err := resp.ReadFrom(frame[header:]); err != nil {
			g.t.Fatal(err)
		}
		return resp
	}
}

// is fails unless a code is that of want; nil: no error.
func (g *groupClient) is(code int16, want error) {
	g.t.Helper()
	if got := kerr.ErrorForCode(code); got != want {
		g.t.Fatalf("got %v, want %v", got, want)
	}
}

func (g *groupClient) joinRequest(topics ...string) *kmsg.JoinGroupRequest {
	return &kmsg.JoinGroupRequest{Version: 7, Group: g.group, MemberID: g.member, InstanceID: g.instance, SessionTimeoutMillis: 60_000, RebalanceTimeoutMillis: 60_000,
		ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: (&kmsg.ConsumerMemberMetadata{Topics: topics}).AppendTo(nil)}}}
}

// beginJoin gets an id if it needs one, and joins. The function waits for the answer.
func (g *groupClient) beginJoin(topics ...string) func() *kmsg.JoinGroupResponse {
	g.t.Helper()
	if g.member == "" && g.instance == nil {
		resp := g.send(g.joinRequest(topics...))().(*kmsg.JoinGroupResponse)
		if resp.ErrorCode != kerr.MemberIDRequired.Code {
			return func() *kmsg.JoinGroupResponse { return resp }
		}
		g.member = resp.MemberID
	}
	wait := g.send(g.joinRequest(topics...))
	return func() *kmsg.JoinGroupResponse {
		g.t.Helper()
		resp := wait().(*kmsg.JoinGroupResponse)
		g.member, g.generation = resp.MemberID, resp.Generation
		return resp
	}
}

// lead joins a group without other members, and gives itself partition 0 of the topics.
func (g *groupClient) lead(topics ...string) {
	g.t.Helper()
	g.is(g.beginJoin(topics...)().ErrorCode, nil)
	var mine kmsg.ConsumerMemberAssignment
	for _, topic := range topics {
		mine.Topics = append(mine.Topics, kmsg.ConsumerMemberAssignmentTopic{Topic: topic, Partitions: []int32{0}})
	}
	g.is(g.sync(kmsg.SyncGroupRequestGroupAssignment{MemberID: g.member, MemberAssignment: mine.AppendTo(nil)}).ErrorCode, nil)
}

func (g *groupClient) sync(all ...kmsg.SyncGroupRequestGroupAssignment) *kmsg.SyncGroupResponse {
	g.t.Helper()
	return g.send(&kmsg.SyncGroupRequest{Version: 5, Group: g.group, MemberID: g.member, InstanceID: g.instance, Generation: g.generation, GroupAssignment: all})().(*kmsg.SyncGroupResponse)
}

func (g *groupClient) heartbeat() int16 {
	g.t.Helper()
	return g.send(&kmsg.HeartbeatRequest{Version: 4, Group: g.group, MemberID: g.member, InstanceID: g.instance, Generation: g.generation})().(*kmsg.HeartbeatResponse).ErrorCode
}

func (g *groupClient) leave() int16 {
	g.t.Helper()
	resp := g.send(&kmsg.LeaveGroupRequest{Version: 4, Group: g.group, Members: []kmsg.LeaveGroupRequestMember{{MemberID: g.member, InstanceID: g.instance}}})().(*kmsg.LeaveGroupResponse)
	g.is(resp.ErrorCode, nil)
	g.member, g.generation = "", -1
	return resp.Members[0].ErrorCode
}

func (g *groupClient) commit(topic string, partition int32, offset int64, metadata string) int16 {
	g.t.Helper()
	return g.send(&kmsg.OffsetCommitRequest{Version: 8, Group: g.group, MemberID: g.member, InstanceID: g.instance, Generation: g.generation,
		Topics: []kmsg.OffsetCommitRequestTopic{{Topic: topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: partition, Offset: offset, Metadata: &metadata}}}},
	})().(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
}

func (g *groupClient) fetch(topic string, partition int32) kmsg.OffsetFetchResponseTopicPartition {
	g.t.Helper()
	return g.send(&kmsg.OffsetFetchRequest{Version: 7, Group: g.group,
		Topics: []kmsg.OffsetFetchRequestTopic{{Topic: topic, Partitions: []int32{partition}}}})().(*kmsg.OffsetFetchResponse).Topics[0].Partitions[0]
}

// has fails unless the group has committed this.
func (g *groupClient) has(topic string, partition int32, offset int64, metadata string) {
	g.t.Helper()
	p := g.fetch(topic, partition)
	if g.is(p.ErrorCode, nil); p.Offset != offset || *p.Metadata != metadata {
		g.t.Fatalf("%s/%d is at %d with %q, want %d with %q", topic, partition, p.Offset, *p.Metadata, offset, metadata)
	}
}

// topics returns the topics in which the group has offsets.
func (g *groupClient) topics() (names []string) {
	g.t.Helper()
	resp := g.send(&kmsg.OffsetFetchRequest{Version: 7, Group: g.group})().(*kmsg.OffsetFetchResponse)
	g.is(resp.ErrorCode, nil)
	for _, t := range resp.Topics {
		names = append(names, t.Topic)
	}
	return names
}

// listed returns the state with which ListGroups names the group, or "".
func (g *groupClient) listed(states ...string) string {
	g.t.Helper()
	resp := g.send(&kmsg.ListGroupsRequest{Version: 4, StatesFilter: states})().(*kmsg.ListGroupsResponse)
	g.is(resp.ErrorCode, nil)
	for _, one := range resp.Groups {
		if one.Group == g.group {
			return one.GroupState
		}
	}
	return ""
}

func (g *groupClient) describe() kmsg.DescribeGroupsResponseGroup {
	g.t.Helper()
	about := g.send(&kmsg.DescribeGroupsRequest{Version: 5, Groups: []string{g.group}})().(*kmsg.DescribeGroupsResponse).Groups[0]
	g.is(about.ErrorCode, nil)
	return about
}

func (g *groupClient) delete() int16 {
	g.t.Helper()
	return g.send(&kmsg.DeleteGroupsRequest{Version: 2, Groups: []string{g.group}})().(*kmsg.DeleteGroupsResponse).Groups[0].ErrorCode
}

func (g *groupClient) deleteOffset(topic string) int16 {
	g.t.Helper()
	resp := g.send(&kmsg.OffsetDeleteRequest{Group: g.group,
		Topics: []kmsg.OffsetDeleteRequestTopic{{Topic: topic, Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{}}}}})().(*kmsg.OffsetDeleteResponse)
	if resp.ErrorCode != 0 {
		return resp.ErrorCode
	}
	return resp.Topics[0].Partitions[0].ErrorCode
}
