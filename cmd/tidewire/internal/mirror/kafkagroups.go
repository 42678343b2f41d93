package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/interop/importnames"
)

// Consumers returns the consumer groups that have committed an offset in the topic. Kafka may list only the groups
// that the user may describe.
func (s *kafkaSource) Consumers(ctx context.Context) (all []Consumer, err error) {
	t, err := s.locate(ctx)
	if err != nil {
		return nil, err
	}
	listed, err := kmsg.NewPtrListGroupsRequest().RequestWith(ctx, s)
	if err == nil {
		err = codeError(listed.ErrorCode, "the list of groups")
	}
	if err != nil {
		return nil, err
	}
	asked := []kmsg.OffsetFetchRequestGroupTopic{{Topic: s.name, TopicID: t.id}}
	for _, p := range t.partitions {
		asked[0].Partitions = append(asked[0].Partitions, p.Partition)
	}
	request := kmsg.NewPtrOffsetFetchRequest()
	for _, g := range listed.Groups {
		if g.ProtocolType != "share" { // a share group has no committed offsets
			one := kmsg.NewOffsetFetchRequestGroup()
			one.Group = g.Group
			one.Topics = slices.Clone(asked)
			request.Groups = append(request.Groups, one)
		}
	}
	if len(request.Groups) == 0 {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	for _, shard := range s.client.RequestSharded(ctx, request) {
		var groups []kmsg.OffsetFetchResponseGroup
		switch {
		case errors.Is(shard.Err, kerr.GroupAuthorizationFailed): // Kafka does not name these groups' coordinators
			for _, g := range shard.Req.(*kmsg.OffsetFetchRequest).Groups {
				groups = append(groups, kmsg.OffsetFetchResponseGroup{
					Group:     g.Group,
					ErrorCode: kerr.GroupAuthorizationFailed.Code,
				})
			}
		case shard.Err != nil:
			return nil, kafkaError("the offsets of the groups", shard.Err)
		default:
			groups = shard.Resp.(*kmsg.OffsetFetchResponse).Groups
		}
		for i := range groups {
			c, err := consumerOf(&groups[i])
			if err != nil {
				return nil, err
			}
			if len(c.Positions) > 0 || c.Hidden {
				all = append(all, c)
			}
		}
	}
	slices.SortFunc(all, func(a, b Consumer) int { return strings.Compare(a.Name, b.Name) })
	return all, nil
}

// consumerOf returns a group with the offsets that it has committed.
func consumerOf(g *kmsg.OffsetFetchResponseGroup) (Consumer, error) {
	c := Consumer{
		Name:      importnames.GroupName(g.Group),
		GroupID:   g.Group,
		Positions: make(map[int]uint64),
		Group:     true,
		Hidden:    g.ErrorCode == kerr.GroupAuthorizationFailed.Code,
	}
	if c.Hidden || g.ErrorCode == kerr.GroupIDNotFound.Code { // it may have been deleted just now
		return c, nil
	}
	for _, answer := range g.Topics {
		for _, p := range answer.Partitions {
			if err := codeError(p.ErrorCode, "the offset of group %.128q in partition %d",
				g.Group, p.Partition); err != nil {
				return c, err
			}
			if p.Offset >= 0 && p.Partition >= 0 {
				c.Positions[int(p.Partition)] = uint64(p.Offset)
			}
		}
	}
	return c, codeError(g.ErrorCode, "the offsets of group %.128q", g.Group)
}

// createGroup creates the consumer group c at the target by committing its offsets in Kafka's protocol. It skips the
// partitions in which existing, the group's current state at the target, has an offset.
//
// It commits as a Kafka client would, and does not create a consumer with the admin API. So the group gets offsets only
// in the partitions in which it has one at the source, and the same group can also have offsets in other streams.
func (m *Mirror) createGroup(ctx context.Context, c, existing *Consumer) error {
	request := kmsg.NewPtrOffsetCommitRequest()
	request.Group = c.GroupID
	request.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: m.Name}}
	for number := range c.Positions {
		if _, exists := existing.Positions[number]; !exists && number < len(m.partitions) {
			one := kmsg.NewOffsetCommitRequestTopicPartition()
			one.Partition = int32(number)
			one.Offset = int64(m.positionOf(c, number))
			request.Topics[0].Partitions = append(request.Topics[0].Partitions, one)
		}
	}
	got, err := request.RequestWith(ctx, m.TargetKafka)
	// A *kerr.Error is an answer of the target. Any other error means that the target did not answer in Kafka's
	// protocol.
	if _, answered := errors.AsType[*kerr.Error](err); err != nil && !answered {
		return fmt.Errorf("no answer in Kafka's protocol: "+
			"set kafka.enabled on all nodes of the target, or give --no-consumers: %w", err)
	} else if err != nil {
		return err
	}
	for _, answer := range got.Topics {
		for _, p := range answer.Partitions {
			switch err := kerr.ErrorForCode(p.ErrorCode); {
			case err == nil:
			case errors.Is(err, kerr.UnknownMemberID),
				errors.Is(err, kerr.IllegalGeneration),
				errors.Is(err, kerr.RebalanceInProgress):
				// The mirror commits from outside the group, which Kafka's protocol allows only while the group has no
				// members.
				return fmt.Errorf("%w while the group has members at the target: stop them for a moment", errNotCopied)
			case !kerr.IsRetriable(err):
				return fmt.Errorf("%w: the target refuses its offsets with %s; `tidewire why` has the reason",
					errNotCopied, kerr.TypedErrorForCode(p.ErrorCode).Message)
			default:
				return fmt.Errorf("partition %d: %w", p.Partition, err)
			}
		}
	}
	return nil
}
