// Package diagnosetest has snapshots of a healthy cluster and of its troubles, for tests.
package diagnosetest

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/internal/diagnose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Healthy is a cluster of three nodes in which nothing is wrong. It has the streams clicks and orders, and the consumer billing.
func Healthy() *diagnose.Snapshot {
	now := time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)
	cluster, activity := new(adminv1.Cluster), &adminv1.GetActivityResponse{Time: timestamppb.New(now)}
	for id := uint64(1); id <= 3; id++ {
		cluster.Nodes = append(cluster.Nodes, &adminv1.Member{Id: id, Address: fmt.Sprintf("10.0.0.%d:7420", id), Reachable: true, Partitions: 4, Leads: 1,
			Disk: &adminv1.Disk{TotalBytes: 100 << 30, FreeBytes: 40 << 30}})
		activity.Nodes = append(activity.Nodes, &adminv1.NodeActivity{Node: id, PublishedRecords: 100 * float64(id), StoredBytes: 1 << 20, Sync: durationpb.New(2 * time.Millisecond),
			LargestStream: "orders", LargestBytes: 1 << 30, SegmentBytes: 64 << 20})
	}
	var streams []*adminv1.Stream
	for i, name := range []string{"clicks", "orders"} {
		streams = append(streams, &adminv1.Stream{Name: name, Subjects: []string{name + ".>"}, Partitions: 2, Replicas: 3, Retention: &adminv1.Retention{MaxAge: durationpb.New(4 * time.Hour)}})
		activity.Streams = append(activity.Streams, &adminv1.StreamActivity{Name: name, Records: 5000, Bytes: 1 << 30, PublishedRecords: float64(200 + 200*i), PublishedBytes: 1 << 19,
			Ack: durationpb.New(5 * time.Millisecond), SincePublished: durationpb.New(time.Second), Subscriptions: uint32(1 - i), Nodes: []uint64{1, 2, 3}})
	}
	billing := &adminv1.Consumer{Name: "billing", Kind: "positions", Filters: []string{"orders.>"}, Streams: []string{"orders"}, Members: []string{"shop/1"}, Partitions: 2, Speed: 400,
		Lag:      &adminv1.Lag{Records: 900, Oldest: timestamppb.New(now.Add(-2 * time.Second))},
		MostIdle: &adminv1.ConsumerPartition{Stream: "orders", Partition: 1, Position: 17, Owner: "shop/1", Idle: durationpb.New(time.Second)}}
	return diagnose.NewSnapshot(cluster, activity, streams, []*adminv1.Consumer{billing})
}

// Lose makes a node stop answering.
func Lose(s *diagnose.Snapshot, id uint64) {
	s.Nodes[id-1].Reachable, s.Nodes[id-1].Activity = false, nil
	s.Problems = append(s.Problems, &adminv1.Problem{Kind: "node-down", Node: id, Text: fmt.Sprintf("Node %d at 10.0.0.%[1]d:7420 has not answered for 12s. Start it again.", id)})
}

// Behind gives the consumer an oldest record and an idle time, and returns it.
func Behind(s *diagnose.Snapshot, by, idle time.Duration) *adminv1.Consumer {
	c := s.Consumers[0]
	c.Lag.Oldest, c.MostIdle.Idle = timestamppb.New(s.Now.Add(-by)), durationpb.New(idle)
	return c
}

// Trouble is a change to a healthy cluster, with what an examination then finds.
type Trouble struct {
	Name  string
	About diagnose.Target
	Plant func(*diagnose.Snapshot)
	Kinds string // of the findings, in their order
}

// Troubles returns troubles of every kind, and states that only resemble them.
func Troubles() []Trouble {
	const ms = time.Millisecond
	d := durationpb.New
	orders, billing := diagnose.Target{Kind: diagnose.KindStream, Name: "orders"}, diagnose.Target{Kind: diagnose.KindConsumer, Name: "billing"}
	queue := func(c *adminv1.Consumer, ackWait time.Duration) {
		c.Queue, c.MostIdle.Owner, c.MostIdle.Waiting = &adminv1.QueueSettings{AckWait: d(ackWait)}, "", 1
	}
	return []Trouble{
		{"nothing", diagnose.Target{}, func(*diagnose.Snapshot) {}, ""},
		{"a lost node", diagnose.Target{}, func(s *diagnose.Snapshot) { Lose(s, 3) }, "node-down"},
		{"a lost majority", orders, func(s *diagnose.Snapshot) {
			s.Problems = []*adminv1.Problem{{Kind: "no-quorum", Text: "Streams cannot be changed. Start the nodes."}, {Kind: "streams-stopped"}}
			Lose(s, 2)
			Lose(s, 3)
			s.Streams[1].Activity.Stopped = []uint32{0, 1}
		}, "stream-stopped no-quorum node-down node-down"},
		{"an election", billing, func(s *diagnose.Snapshot) {
			s.Streams[1].Activity.Electing, s.Consumers[0].UnknownPartitions = []uint32{1}, 1
		}, "consumer-unserved stream-electing"},
		{"a certificate", diagnose.Target{}, func(s *diagnose.Snapshot) {
			s.Problems = []*adminv1.Problem{{Kind: "other", Text: "A certificate expires. Renew it."}, {Kind: "node-behind", Node: 2, Text: "Node 2 catches up. Stop no other."}}
		}, "other node-behind"},
		{"a disk slower than the others", orders, func(s *diagnose.Snapshot) { s.Nodes[1].Activity.Sync, s.Streams[1].Activity.Ack = d(60*ms), d(130*ms) }, "stream-slow disk-slow"},
		{"a slow disk and a lost node", diagnose.Target{}, func(s *diagnose.Snapshot) { Lose(s, 3); s.Nodes[1].Activity.Sync = d(60 * ms) }, "node-down disk-slow"},
		{"a disk that is slower, but fast", diagnose.Target{}, func(s *diagnose.Snapshot) { s.Nodes[1].Activity.Sync = d(9 * ms) }, ""},
		{"disks that are alike", diagnose.Target{}, func(s *diagnose.Snapshot) {
			for _, n := range s.Nodes {
				n.Activity.Sync = d(30 * ms)
			}
		}, ""},
		{"all disks slow", diagnose.Target{}, func(s *diagnose.Snapshot) {
			for _, n := range s.Nodes {
				n.Activity.Sync = d(200 * ms)
			}
		}, "disk-slow disk-slow disk-slow"},
		{"a disk that hangs", diagnose.Target{Kind: diagnose.KindNode, Name: "2"}, func(s *diagnose.Snapshot) { s.Nodes[1].Activity.WriteAge = d(9 * time.Second) }, "disk-hangs"},
		{"too much load", orders, func(s *diagnose.Snapshot) {
			s.Nodes[0].Activity.PublishMemory, s.Streams[1].Activity.Ack = 1, d(900*ms)
		}, "stream-slow node-overloaded"},
		{"a new node fills its disk", diagnose.Target{}, func(s *diagnose.Snapshot) {
			s.Nodes[0].Activity.FullAfter, s.Nodes[0].Activity.FillingStream = d(5*time.Hour), "orders"
		}, "disk-filling"},
		{"a peak that the forecast knows", diagnose.Target{}, func(s *diagnose.Snapshot) {
			s.Nodes[0].Activity.FullAfter, s.Nodes[0].Activity.DiskForecast = d(5*time.Hour), new(adminv1.DiskForecast)
		}, ""},
		{"a flood that the forecast does not know", diagnose.Target{}, func(s *diagnose.Snapshot) {
			s.Nodes[0].Activity.FullAfter, s.Nodes[0].Activity.DiskForecast = d(10*time.Minute), new(adminv1.DiskForecast)
		}, "disk-filling"},
		{"a disk that may be full tomorrow", diagnose.Target{}, func(s *diagnose.Snapshot) {
			s.Nodes[0].Activity.DiskForecast = &adminv1.DiskForecast{AlarmTime: timestamppb.New(s.Now.Add(20 * time.Hour)), Stream: "clicks"}
		}, "disk-filling"},
		{"a full disk that is not freed", diagnose.Target{Kind: diagnose.KindNode, Name: "1"}, func(s *diagnose.Snapshot) {
			a := s.Nodes[0].Activity
			a.DiskFull, a.CatalogOlder, a.ClockDistrusted, s.Nodes[0].Disk.FreeBytes = true, true, true, 1<<29
			s.Streams[1].Retention = nil
			s.Deleted = []*adminv1.Stream{{Name: "old", Id: 7, DeletedBytes: 1 << 33, DeleteTime: timestamppb.New(s.Now.Add(-time.Hour)), PurgeTime: timestamppb.New(s.Now.Add(23 * time.Hour))}}
		}, "disk-full catalog-older clock-distrusted stream-unlimited stream-deleted"},
		{"uneven leaders", diagnose.Target{}, func(s *diagnose.Snapshot) { s.Nodes[0].Leads, s.Nodes[2].Drained = 20, true }, "node-leads-much node-drained"},
		{"values beyond the limit", orders, func(s *diagnose.Snapshot) { s.Streams[1].KeepsWhenFull, s.Streams[1].Retention.MaxBytes = true, 1 }, "stream-over-limit"},
		{"more than the limit", orders, func(s *diagnose.Snapshot) { s.Streams[1].Retention.MaxRecords = 1000 }, "stream-over-limit"},
		{"a restore", orders, func(s *diagnose.Snapshot) { s.Streams[1].Restoring = true }, "stream-restoring"},
		{"no subscribers", diagnose.Target{}, func(s *diagnose.Snapshot) { s.Streams[0].Activity.Subscriptions = 0 }, "stream-unread"},
		{"a client that fetches", diagnose.Target{}, func(s *diagnose.Snapshot) {
			s.Streams[0].Activity.Subscriptions, s.Streams[0].Activity.SinceRead = 0, d(time.Second)
		}, ""},
		{"subscribers may be on an older node", diagnose.Target{}, func(s *diagnose.Snapshot) { s.Streams[0].Activity.Subscriptions, s.Nodes[0].Activity = 0, nil }, "node-unmeasured"},
		{"no publishers", billing, func(s *diagnose.Snapshot) {
			s.Streams[1].Activity.SincePublished, s.Consumers[0].Lag, s.Consumers[0].Members = d(time.Hour), nil, []string{"a", "b", "c"}
		}, "consumer-spare consumer-caught-up stream-quiet"},
		{"a subject with a mistake", diagnose.Target{Kind: diagnose.KindSubject, Name: "ordres.new"}, func(*diagnose.Snapshot) {}, "subject-uncaptured"},
		{"no program", diagnose.Target{}, func(s *diagnose.Snapshot) { s.Consumers[0].Members = nil }, "consumer-absent"},
		{"a NATS client at work", diagnose.Target{}, func(s *diagnose.Snapshot) { s.Consumers[0].Members, s.Streams[1].Activity.Subscriptions = nil, 1 }, ""},
		{"a program that hangs", diagnose.Target{}, func(s *diagnose.Snapshot) { Behind(s, 50*time.Second, 45*time.Second) }, "consumer-stuck"},
		{"a record that always fails", billing, func(s *diagnose.Snapshot) { queue(Behind(s, time.Hour, time.Minute), 30*time.Second) }, "consumer-stuck"},
		{"a queue at its limits", billing, func(s *diagnose.Snapshot) { Behind(s, time.Second, 0).Full = true }, "consumer-full"},
		{"long jobs", billing, func(s *diagnose.Snapshot) { queue(Behind(s, 5*time.Minute, 5*time.Minute), 10*time.Minute) }, ""},
		{"a consumer that catches up", billing, func(s *diagnose.Snapshot) { Behind(s, 5*time.Minute, 0).Speed = 410 }, "consumer-behind"},
		{"a consumer that is too slow", billing, func(s *diagnose.Snapshot) {
			c := Behind(s, 210*time.Minute, 0)
			c.Speed, c.Members = 300, []string{"a", "b"}
		}, "consumer-behind consumer-losing"},
		{"a forecast of a loss", diagnose.Target{}, func(s *diagnose.Snapshot) {
			s.Streams[1].Retention = &adminv1.Retention{MaxBytes: 1 << 30}
			s.Nodes[2].Activity.ConsumerForecasts = []*adminv1.ConsumerForecast{{Stream: "orders", Consumer: "billing", LosesTime: timestamppb.New(s.Now.Add(9 * time.Hour))}}
		}, "consumer-losing"},
	}
}
