package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// healthy is a cluster of three nodes in which nothing is wrong. It has the streams clicks and orders, and the consumer billing.
func healthy() *snapshot {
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
	return newSnapshot(cluster, activity, streams, []*adminv1.Consumer{billing})
}

func (s *snapshot) lose(id uint64) {
	s.nodes[id-1].Reachable, s.nodes[id-1].activity = false, nil
	s.problems = append(s.problems, &adminv1.Problem{Kind: "node-down", Node: id, Text: fmt.Sprintf("Node %d at 10.0.0.%[1]d:7420 has not answered for 12s. Start it again.", id)})
}

func (s *snapshot) behind(by, idle time.Duration) *adminv1.Consumer {
	c := s.consumers[0]
	c.Lag.Oldest, c.MostIdle.Idle = timestamppb.New(s.now.Add(-by)), durationpb.New(idle)
	return c
}

// Each trouble has exactly its findings. Their text is in a golden file, their commands exist, and the guide lists their kinds.
func TestFindings(t *testing.T) {
	const ms = time.Millisecond
	d := durationpb.New
	orders, billing := target{kindStream, "orders"}, target{kindConsumer, "billing"}
	queue := func(c *adminv1.Consumer, ackWait time.Duration) {
		c.Queue, c.MostIdle.Owner, c.MostIdle.Waiting = &adminv1.QueueSettings{AckWait: d(ackWait)}, "", 1
	}
	guide, err := os.ReadFile("../../docs/guides/when-something-is-wrong.md")
	if err != nil {
		t.Fatal(err)
	}
	var story strings.Builder
	for _, x := range []struct {
		name  string
		about target
		plant func(*snapshot)
		kinds string
	}{
		{"nothing", target{}, func(*snapshot) {}, ""},
		{"a lost node", target{}, func(s *snapshot) { s.lose(3) }, "node-down"},
		{"a lost majority", orders, func(s *snapshot) {
			s.problems = []*adminv1.Problem{{Kind: "no-quorum", Text: "Streams cannot be changed. Start the nodes."}, {Kind: "streams-stopped"}}
			s.lose(2)
			s.lose(3)
			s.streams[1].activity.Stopped = []uint32{0, 1}
		}, "stream-stopped no-quorum node-down node-down"},
		{"an election", billing, func(s *snapshot) { s.streams[1].activity.Electing, s.consumers[0].UnknownPartitions = []uint32{1}, 1 }, "consumer-unserved stream-electing"},
		{"a certificate", target{}, func(s *snapshot) {
			s.problems = []*adminv1.Problem{{Kind: "other", Text: "A certificate expires. Renew it."}, {Kind: "node-behind", Node: 2, Text: "Node 2 catches up. Stop no other."}}
		}, "other node-behind"},
		{"a disk slower than the others", orders, func(s *snapshot) { s.nodes[1].activity.Sync, s.streams[1].activity.Ack = d(60*ms), d(130*ms) }, "stream-slow disk-slow"},
		{"a slow disk and a lost node", target{}, func(s *snapshot) { s.lose(3); s.nodes[1].activity.Sync = d(60 * ms) }, "node-down disk-slow"},
		{"a disk that is slower, but fast", target{}, func(s *snapshot) { s.nodes[1].activity.Sync = d(9 * ms) }, ""},
		{"disks that are alike", target{}, func(s *snapshot) {
			for _, n := range s.nodes {
				n.activity.Sync = d(30 * ms)
			}
		}, ""},
		{"all disks slow", target{}, func(s *snapshot) {
			for _, n := range s.nodes {
				n.activity.Sync = d(200 * ms)
			}
		}, "disk-slow disk-slow disk-slow"},
		{"a disk that hangs", target{kindNode, "2"}, func(s *snapshot) { s.nodes[1].activity.WriteAge = d(9 * time.Second) }, "disk-hangs"},
		{"too much load", orders, func(s *snapshot) { s.nodes[0].activity.PublishMemory, s.streams[1].activity.Ack = 1, d(900*ms) }, "stream-slow node-overloaded"},
		{"a new node fills its disk", target{}, func(s *snapshot) {
			s.nodes[0].activity.FullAfter, s.nodes[0].activity.FillingStream = d(5*time.Hour), "orders"
		}, "disk-filling"},
		{"a peak that the forecast knows", target{}, func(s *snapshot) {
			s.nodes[0].activity.FullAfter, s.nodes[0].activity.DiskForecast = d(5*time.Hour), new(adminv1.DiskForecast)
		}, ""},
		{"a flood that the forecast does not know", target{}, func(s *snapshot) {
			s.nodes[0].activity.FullAfter, s.nodes[0].activity.DiskForecast = d(10*time.Minute), new(adminv1.DiskForecast)
		}, "disk-filling"},
		{"a disk that may be full tomorrow", target{}, func(s *snapshot) {
			s.nodes[0].activity.DiskForecast = &adminv1.DiskForecast{AlarmTime: timestamppb.New(s.now.Add(20 * time.Hour)), Stream: "clicks"}
		}, "disk-filling"},
		{"a full disk that is not freed", target{kindNode, "1"}, func(s *snapshot) {
			a := s.nodes[0].activity
			a.DiskFull, a.CatalogOlder, a.ClockDistrusted, s.nodes[0].Disk.FreeBytes = true, true, true, 1<<29
			s.streams[1].Retention = nil
			s.deleted = []*adminv1.Stream{{Name: "old", Id: 7, DeletedBytes: 1 << 33, DeleteTime: timestamppb.New(s.now.Add(-time.Hour)), PurgeTime: timestamppb.New(s.now.Add(23 * time.Hour))}}
		}, "disk-full catalog-older clock-distrusted stream-unlimited stream-deleted"},
		{"uneven leaders", target{}, func(s *snapshot) { s.nodes[0].Leads, s.nodes[2].Drained = 20, true }, "node-leads-much node-drained"},
		{"values beyond the limit", orders, func(s *snapshot) { s.streams[1].KeepsWhenFull, s.streams[1].Retention.MaxBytes = true, 1 }, "stream-over-limit"},
		{"more than the limit", orders, func(s *snapshot) { s.streams[1].Retention.MaxRecords = 1000 }, "stream-over-limit"},
		{"a restore", orders, func(s *snapshot) { s.streams[1].Restoring = true }, "stream-restoring"},
		{"no subscribers", target{}, func(s *snapshot) { s.streams[0].activity.Subscriptions = 0 }, "stream-unread"},
		{"a client that fetches", target{}, func(s *snapshot) {
			s.streams[0].activity.Subscriptions, s.streams[0].activity.SinceRead = 0, d(time.Second)
		}, ""},
		{"subscribers may be on an older node", target{}, func(s *snapshot) { s.streams[0].activity.Subscriptions, s.nodes[0].activity = 0, nil }, "node-unmeasured"},
		{"no publishers", billing, func(s *snapshot) {
			s.streams[1].activity.SincePublished, s.consumers[0].Lag, s.consumers[0].Members = d(time.Hour), nil, []string{"a", "b", "c"}
		}, "consumer-spare consumer-caught-up stream-quiet"},
		{"a subject with a mistake", target{kindSubject, "ordres.new"}, func(*snapshot) {}, "subject-uncaptured"},
		{"no program", target{}, func(s *snapshot) { s.consumers[0].Members = nil }, "consumer-absent"},
		{"a NATS client at work", target{}, func(s *snapshot) { s.consumers[0].Members, s.streams[1].activity.Subscriptions = nil, 1 }, ""},
		{"a program that hangs", target{}, func(s *snapshot) { s.behind(50*time.Second, 45*time.Second) }, "consumer-stuck"},
		{"a record that always fails", billing, func(s *snapshot) { queue(s.behind(time.Hour, time.Minute), 30*time.Second) }, "consumer-stuck"},
		{"a queue at its limits", billing, func(s *snapshot) { s.behind(time.Second, 0).Full = true }, "consumer-full"},
		{"long jobs", billing, func(s *snapshot) { queue(s.behind(5*time.Minute, 5*time.Minute), 10*time.Minute) }, ""},
		{"a consumer that catches up", billing, func(s *snapshot) { s.behind(5*time.Minute, 0).Speed = 410 }, "consumer-behind"},
		{"a consumer that is too slow", billing, func(s *snapshot) {
			c := s.behind(210*time.Minute, 0)
			c.Speed, c.Members = 300, []string{"a", "b"}
		}, "consumer-behind consumer-losing"},
		{"a forecast of a loss", target{}, func(s *snapshot) {
			s.streams[1].Retention = &adminv1.Retention{MaxBytes: 1 << 30}
			s.nodes[2].activity.ConsumerForecasts = []*adminv1.ConsumerForecast{{Stream: "orders", Consumer: "billing", LosesTime: timestamppb.New(s.now.Add(9 * time.Hour))}}
		}, "consumer-losing"},
	} {
		s := healthy()
		x.plant(s)
		r := s.why(x.about)
		var kinds []string
		for _, f := range r.Findings {
			kinds = append(kinds, f.Kind)
			if !strings.Contains(string(guide), "`"+f.Kind+"`") {
				t.Errorf("the guide lacks the kind %s", f.Kind)
			}
			if len(f.Do) == 0 {
				t.Errorf("%s: %s has no remedy", x.name, f.Kind)
			}
			for _, do := range f.Do {
				checkCommand(t, do.Command)
			}
		}
		if got := strings.Join(kinds, " "); got != x.kinds {
			t.Errorf("%s: why finds %q, want %q", x.name, got, x.kinds)
		}
		if x.kinds != "" || story.Len() == 0 {
			fmt.Fprintf(&story, "# %s\n%s\n", x.name, printed(func(a *app) { a.width = 100; a.showReport(r, false) }))
		}
	}
	golden(t, "why.txt", story.String())
}

// checkCommand fails unless tidewire takes the flags and the number of arguments of a command line.
func checkCommand(t *testing.T, line string) {
	t.Helper()
	if line == "" {
		return
	}
	args := strings.Fields(strings.NewReplacer("SIZE", "1GiB", "DURATION", "1h", "WHERE", "1h", "'", "").Replace(line))[1:]
	c, rest, err := (&app{getenv: func(string) string { return "" }}).root().Find(args)
	if err == nil {
		err = c.ParseFlags(rest)
	}
	if err == nil {
		err = c.ValidateArgs(c.Flags().Args())
	}
	if err != nil || c.HasSubCommands() {
		t.Errorf("%s is no command: %v", line, err)
	}
}

// The text has only a few findings of each kind, unless it is wide.
func TestManyFindings(t *testing.T) {
	s := healthy()
	for i := range 8 {
		s.consumers = append(s.consumers, &adminv1.Consumer{Name: fmt.Sprint("c", i), Lag: &adminv1.Lag{Records: 1}})
	}
	r := s.why(target{})
	few, all := printed(func(a *app) { a.showReport(r, false) }), printed(func(a *app) { a.showReport(r, true) })
	if got := []int{strings.Count(few, "problem:"), strings.Count(all, "problem:")}; !slices.Equal(got, []int{mostOfKind, 8}) || !strings.Contains(few, "and 3 more findings") {
		t.Errorf("the texts have %v findings:\n%s", got, few)
	}
}
