package kafka

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/engine/coordinator"
	"github.com/tidewire/tidewire/broker/internal/engine/groups"
	"github.com/tidewire/tidewire/internal/interop/importnames"
	"github.com/tidewire/tidewire/proto/wire"
)

// consumerProtocol is the protocol type of groups that read topics.
const consumerProtocol = "consumer"

// joinGroup adds a member to its group, and answers when the coordinator has formed the next generation.
func (c *conn) joinGroup(req *kmsg.JoinGroupRequest, resp *kmsg.JoinGroupResponse) {
	r := coordinator.JoinRequest{
		Group:        req.Group,
		Member:       req.MemberID,
		Instance:     orEmpty(req.InstanceID),
		NeedsID:      req.Version >= 4,
		ClientID:     c.clientID,
		Host:         "/" + c.id.Remote.Addr().String(),
		ProtocolType: req.ProtocolType,
		Session:      time.Duration(req.SessionTimeoutMillis) * time.Millisecond,
		Rebalance:    time.Duration(req.RebalanceTimeoutMillis) * time.Millisecond,
	}
	for _, p := range req.Protocols {
		r.Protocols = append(r.Protocols, coordinator.Protocol{Name: p.Name, Metadata: bytes.Clone(p.Metadata)})
		r.Topics = append(r.Topics, subscribedTopics(req, p.Metadata)...)
	}
	r.Topics = slices.Clone(distinct(r.Topics))
	joined, err := c.caller.Groups().Join(c.ctx, r)
	resp.Generation = -1
	resp.MemberID = cmp.Or(joined.Member, req.MemberID)
	resp.ErrorCode = c.memberCode(req.Group, explainJoin(&r, err))
	if err != nil {
		return
	}
	resp.Generation = joined.Generation
	resp.LeaderID = joined.Leader
	resp.ProtocolType = &joined.ProtocolType
	resp.Protocol = &joined.Protocol
	for _, m := range joined.Members {
		resp.Members = append(resp.Members, kmsg.JoinGroupResponseMember{
			MemberID:         m.ID,
			InstanceID:       orNull(m.Instance),
			ProtocolMetadata: m.Metadata,
		})
	}
}

// subscribedTopics returns the topics in the metadata of a member. It leaves out names that no stream can have. For a
// member of another kind, such as a Connect worker, the name of its group takes the place of the topics.
func subscribedTopics(req *kmsg.JoinGroupRequest, metadata []byte) []string {
	var m kmsg.ConsumerMemberMetadata
	// Every version begins like version 0, and some clients leave out the later fields of the version that they state.
	if req.ProtocolType != consumerProtocol || len(metadata) < 2 ||
		m.ReadFrom(append([]byte{0, 0}, metadata[2:]...)) != nil {
		return []string{groups.NameAsTopic(req.Group)}
	}
	return slices.DeleteFunc(m.Topics, func(topic string) bool { return wire.ValidStreamName(topic) != nil })
}

// explainJoin adds advice to the errors that the user has to correct.
func explainJoin(r *coordinator.JoinRequest, err error) error {
	switch code, _ := errors.AsType[*kerr.Error](err); code {
	case kerr.InvalidSessionTimeout:
		return refused(code, "session.timeout.ms is %d. It must be from %d to %d.", r.Session.Milliseconds(),
			coordinator.MinSession.Milliseconds(), coordinator.MaxSession.Milliseconds())
	case kerr.InconsistentGroupProtocol:
		return refused(code,
			"The members of the group %s need an assignor that all of them have, among at most %d. Check partition.assignment.strategy.",
			importnames.GroupName(r.Group), coordinator.MaxProtocols)
	case kerr.GroupMaxSizeReached:
		return refused(code,
			"The group %s has %d members, which is the limit.", importnames.GroupName(r.Group), coordinator.MaxMembers)
	}
	return err
}
