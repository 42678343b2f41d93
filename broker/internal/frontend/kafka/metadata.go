package kafka

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// metadata describes the brokers, and the partitions and leaders of the requested topics.
func (c *conn) metadata(req *kmsg.MetadataRequest, resp *kmsg.MetadataResponse) {
	srv := c.server
	streams := c.askedTopics(req, resp)
	ctx, cancel := context.WithTimeout(c.ctx, peer.StatusTime)
	defer cancel()
	existing := slices.DeleteFunc(slices.Clone(streams), func(st *catalog.Stream) bool { return st == nil })
	const confirm = false
	states := srv.replicas.LookAt(ctx, existing, confirm)

	resp.ClusterID = &srv.Identity.ClusterHex
	resp.ControllerID = int32(srv.Identity.Node) // every node can change streams
	if req.IncludeClusterAuthorizedOperations {
		resp.AuthorizedOperations = clusterOperations
	}
	reachable := srv.reachable() // describePartitions adds the leaders: clients may reach them even if this node does not
	for i, st := range streams {
		if st == nil {
			continue
		}
		t := &resp.Topics[i]
		t.TopicID = topicID(st)
		t.Partitions = c.describePartitions(st, states, reachable)
		if req.IncludeTopicAuthorizedOperations {
			t.AuthorizedOperations = c.operationsOn(st)
		}
	}
	resp.Brokers = c.brokers(reachable)
	c.closeAfterAnswer = srv.Clustered && srv.CutOff() // the client then asks another node
}

// clusterOperations is what every client may do with the cluster, as bits.
const clusterOperations = 1<<kmsg.ACLOperationDescribe | 1<<kmsg.ACLOperationIdempotentWrite

// reachable returns the nodes that this one reaches.
func (srv *Server) reachable() map[uint64]bool {
	up := make(map[uint64]bool)
	for _, server := range srv.peers.ConnectedServers() {
		up[srv.replicas.NodeOf(server)] = true
	}
	return up
}

// askedTopics adds the topics to a response, without their partitions. It returns the stream of each, or nil if the
// topic has an error.
func (c *conn) askedTopics(req *kmsg.MetadataRequest, resp *kmsg.MetadataResponse) (streams []*catalog.Stream) {
	add := func(name *string, st *catalog.Stream, err error) {
		t := kmsg.NewMetadataResponseTopic()
		t.Topic = name
		t.ErrorCode = c.errorCode(inTopic(orEmpty(name), err))
		if t.ErrorCode == kerr.NotLeaderForPartition.Code || t.ErrorCode == kerr.KafkaStorageError.Code {
			t.ErrorCode = kerr.LeaderNotAvailable.Code
		}
		if err != nil {
			st = nil
		}
		resp.Topics = append(resp.Topics, t)
		streams = append(streams, st)
	}
	wantsAll := req.Topics == nil || (req.Version == 0 && len(req.Topics) == 0)
	if wantsAll {
		if c.errorCode(c.caller.May(auth.Describe, "")) != 0 {
			return nil
		}
		sees := c.server.guard.Sees(&c.id)
		for _, st := range c.server.Catalog.State().Living() {
			if sees(st) {
				add(&st.Name, st, nil)
			}
		}
	}
	find := finder{conn: c}
	seen := make(map[string]bool)
	for _, t := range req.Topics {
		name := cmp.Or(t.Topic, new(""))
		if seen[*name] {
			continue
		}
		seen[*name] = true
		st, err := find.stream(*name)
		if errors.Is(err, catalog.ErrUnknownStream) && (req.Version < 4 || req.AllowAutoTopicCreation) {
			st, err = find.createOnDemand(*name, err)
		} else if errors.Is(err, catalog.ErrUnknownStream) {
			c.server.Failures.Add(c.describeRefusal(kerr.UnknownTopicOrPartition, err.Error(), err))
		}
		add(name, st, err)
	}
	return streams
}

// brokers returns this node, and those that are up.
func (c *conn) brokers(up map[uint64]bool) (all []kmsg.MetadataResponseBroker) {
	state := c.server.Catalog.State()
	for _, n := range c.server.Nodes(c.server.SideOf(c.socket.LocalAddr()), state) {
		if n.Bits&wire.NodeSelf != 0 || up[n.ID] {
			host, port := c.hostAndPort(n.Address)
			all = append(all, kmsg.MetadataResponseBroker{NodeID: int32(n.ID), Host: host, Port: port})
			if m := state.Nodes[n.ID]; m != nil && m.Zone != "" {
				all[len(all)-1].Rack = new(m.Zone)
			}
		}
	}
	slices.SortFunc(all, func(a, b kmsg.MetadataResponseBroker) int { return cmp.Compare(a.NodeID, b.NodeID) })
	return all
}

// hostAndPort splits the address of a node. For a host such as 0.0.0.0, it returns the one at which the client has
// reached this node.
func (c *conn) hostAndPort(address string) (string, int32) {
	host, port, _ := net.SplitHostPort(address)
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host, _, _ = net.SplitHostPort(c.socket.LocalAddr().String())
	}
	number, _ := strconv.ParseUint(port, 10, 16)
	return host, int32(number)
}

// describePartitions returns the leader and the replicas of each partition of a stream. It adds the leaders to up.
func (c *conn) describePartitions(
	st *catalog.Stream, states map[uint64]replica.State, up map[uint64]bool,
) (all []kmsg.MetadataResponseTopicPartition) {
	for i, info := range c.server.replicas.Describe(st, states).Partitions {
		p := kmsg.MetadataResponseTopicPartition{Partition: int32(i), Leader: int32(info.Leader), LeaderEpoch: noEpoch}
		hung := info.Leader == c.server.Identity.Node && c.server.Stalled.Load()
		guessed := info.Epoch == 0 // no replica has reported the leader
		guessedAndDown := guessed && !up[info.Leader]
		if info.Leader == 0 || hung || guessedAndDown {
			p.Leader = -1
			p.ErrorCode = kerr.LeaderNotAvailable.Code
		} else {
			up[info.Leader] = true
		}
		p.Replicas = completeReplicas(&st.Partitions[i]) // by the catalog alone, to agree with the list of reassignments
		for _, node := range p.Replicas {
			if up[uint64(node)] {
				p.ISR = append(p.ISR, node)
			} else {
				p.OfflineReplicas = append(p.OfflineReplicas, node)
			}
		}
		all = append(all, p)
	}
	return all
}

// noEpoch is the leader epoch in all responses, and means "unknown". Committed records never move, so clients need not
// check for a truncation.
const noEpoch = -1

// operationsOn returns what the client may do with a stream that it sees, as bits.
func (c *conn) operationsOn(st *catalog.Stream) int32 {
	bits := int32(1<<kmsg.ACLOperationDescribe | 1<<kmsg.ACLOperationDescribeConfigs)
	byAction := map[auth.Action]int32{
		auth.Publish:      1 << kmsg.ACLOperationWrite,
		auth.Read:         1 << kmsg.ACLOperationRead,
		auth.CreateStream: 1 << kmsg.ACLOperationCreate,
		auth.DeleteStream: 1 << kmsg.ACLOperationDelete,
		auth.UpdateStream: 1<<kmsg.ACLOperationAlter | 1<<kmsg.ACLOperationAlterConfigs,
	}
	for action, operations := range byAction {
		subjects := st.AllSubjects()
		if action == auth.Publish {
			subjects = []string{st.Name}
		}
		if c.caller.Could(action, st.Name, subjects...) {
			bits |= operations
		}
	}
	return bits
}
