// Package diagnosetest has the snapshot of a healthy cluster, and changes it by lines of text. It is for the tests of
// package diagnose and of the commands that show its findings.
package diagnosetest

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/internal/diagnose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Healthy is a cluster of three nodes, as node 1 sees it. It has the streams clicks and orders, with two partitions of
// 5,000 records each, which node 1 leads. The consumer billing reads orders, and has 900 records left in partition 1.
func Healthy() *diagnose.Snapshot {
	now := time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)
	activity := &adminv1.GetActivityResponse{Time: timestamppb.New(now)}
	state := &adminv1.ClusterState{Activity: activity}
	survey := &diagnose.Survey{
		Asked:  1,
		Nodes:  make(map[uint64]diagnose.NodeFacts),
		Groups: make(map[string][]diagnose.Group),
	}
	for id := uint64(1); id <= 3; id++ {
		state.Nodes = append(state.Nodes, &adminv1.Member{
			Id:         id,
			Address:    fmt.Sprintf("10.0.0.%d:7420", id),
			Role:       "voter",
			Reachable:  true,
			Partitions: 4,
			Leads:      1,
			Disk:       &adminv1.Disk{TotalBytes: 100 << 30, FreeBytes: 40 << 30},
		})
		activity.Nodes = append(activity.Nodes, &adminv1.NodeActivity{
			Node:             id,
			PublishedRecords: 100 * float64(id),
			StoredBytes:      1 << 20,
			Sync:             durationpb.New(2 * time.Millisecond),
			LargestStream:    "orders",
			LargestBytes:     1 << 30,
			SegmentBytes:     64 << 20,
		})
		survey.Nodes[id] = diagnose.NodeFacts{Reaches: []uint64{1, 2, 3}, Clock: now, DiskFloor: 1 << 30}
	}
	for i, name := range []string{"clicks", "orders"} {
		state.Streams = append(state.Streams, &adminv1.Stream{
			Id:         uint64(i + 1),
			Name:       name,
			Subjects:   []string{name + ".>"},
			Partitions: 2,
			Replicas:   3,
			Retention:  &adminv1.Retention{MaxAge: durationpb.New(4 * time.Hour)},
		})
		activity.Streams = append(activity.Streams, &adminv1.StreamActivity{
			Name:             name,
			Records:          10000,
			Bytes:            1 << 30,
			PublishedRecords: float64(200 + 200*i),
			PublishedBytes:   1 << 19,
			Ack:              durationpb.New(5 * time.Millisecond),
			SincePublished:   durationpb.New(time.Second),
			Subscriptions:    uint32(1 - i),
			Nodes:            []uint64{1, 2, 3},
		})
		for range 2 {
			g := diagnose.Group{Leader: 1, Earlier: 4000, Bytes: 1 << 29}
			for id := uint64(1); id <= 3; id++ {
				g.Replicas = append(g.Replicas, diagnose.Replica{Node: id, Votes: true, End: 5000})
			}
			survey.Groups[name] = append(survey.Groups[name], g)
		}
	}
	lag := &adminv1.Lag{Records: 900, Oldest: timestamppb.New(now.Add(-2 * time.Second))}
	behind := &adminv1.ConsumerPartition{
		Stream:        "orders",
		StreamId:      2,
		Partition:     1,
		Position:      4100,
		HighWatermark: 5000,
		Owner:         "shop/1",
		Lag:           lag,
		Idle:          durationpb.New(time.Second),
	}
	state.Consumers = []*adminv1.Consumer{{
		Name:       "billing",
		Kind:       "positions",
		Filters:    []string{"orders.>"},
		Streams:    []string{"orders"},
		Members:    []string{"shop/1"},
		Partitions: 2,
		Speed:      400,
		Lag:        lag,
		MostIdle:   behind,
		PartitionStates: []*adminv1.ConsumerPartition{{
			Stream:        "orders",
			StreamId:      2,
			Position:      5000,
			HighWatermark: 5000,
			Owner:         "shop/1",
		}, behind},
	}}
	s := diagnose.NewSnapshot(state)
	s.Add(survey)
	return s
}
