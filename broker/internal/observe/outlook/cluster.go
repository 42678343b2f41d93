package outlook

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/internal/diagnose/catchup"
	"github.com/tidewire/tidewire/internal/forecast"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Cluster is the input of a cluster forecast: the reports of the nodes, and the partitions in the catalog, at one moment.
type Cluster struct {
	Now        time.Time
	Nodes      []Node // by number
	LastNode   uint64 // the highest number that a node has had; added nodes get the next ones
	Partitions []Partition
	// Place returns, for each Raft group whose replicas would move, its new nodes, if the given nodes are lost and a number
	// of nodes is added. That includes the moves that are under way.
	Place func(lost []uint64, added int) map[uint64][]uint64
}

// Node is the answer of one node.
type Node struct {
	ID       uint64
	Down     bool
	Forecast *adminv1.Forecast // what it says itself, or in Stored.Reason why it says nothing; not nil
	Report   *Report           // nil if it has given none
	Lags     *Lags             // nil if it forecasts no consumers
}

// Partition is a partition of a stream that is not deleted.
type Partition struct {
	Stream        string
	Number        uint32
	Group         uint64
	Nodes         []uint64 // of its replicas, without those that are still being copied
	Limited       bool     // its stream has a retention limit
	Sealed        bool     // its stream is sealed
	Tiered        bool     // its old records move to object storage
	KeepsWhenFull bool     // a size limit deletes none of its records
}

func (c *Cluster) node(id uint64) *Node {
	if i := slices.IndexFunc(c.Nodes, func(n Node) bool { return n.ID == id }); i >= 0 {
		return &c.Nodes[i]
	}
	return nil
}

func (n *Node) known() bool { return n.Report != nil && n.Report.In != nil }

// Answer forecasts the cluster's disks and consumers under the assumptions. hidden and shown apply the caller's
// permissions: the answer names no stream that is hidden, and only the consumers that are shown.
//
// Errors: AssumptionError; that of ctx.
func (c *Cluster) Answer(ctx context.Context, assumptions []*adminv1.Assumption, hidden func(stream string) bool,
	shown func(*adminv1.ConsumerForecast) bool) (*adminv1.GetClusterForecastResponse, error) {
	if len(assumptions) > maxAssumptions {
		return nil, assumptionErrorf("there may be at most %d", maxAssumptions)
	}
	scenario, err := c.assume(assumptions, hidden)
	if err != nil {
		return nil, err
	}
	w := c.world(scenario, c.Place(scenario.lost, scenario.added))
	out := &adminv1.GetClusterForecastResponse{Time: timestamppb.New(c.Now), Horizon: durationpb.New(w.horizon)}
	var firstLoss consumer
	listed := make(map[[2]string]bool) // two nodes have a consumer while one takes over from the other
	for _, d := range w.disks {
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		one := d.forecast(len(assumptions) > 0)
		if disk := one.Forecast.Disk; disk != nil && hidden(disk.Stream) {
			disk.Stream = ""
		}
		for _, cons := range d.Lags.consumers(scenario) {
			name := [2]string{cons.Stream, cons.Consumer}
			if listed[name] || !shown(cons.ConsumerForecast) {
				continue
			}
			listed[name] = true
			one.Forecast.Consumers = append(one.Forecast.Consumers, cons.ConsumerForecast)
			if catchup.LosesBefore(cons.ConsumerForecast, firstLoss.ConsumerForecast) {
				firstLoss = cons
			}
		}
		out.Nodes = append(out.Nodes, one)
	}
	if firstLoss.ConsumerForecast != nil {
		out.FirstLoss = firstLoss.ConsumerForecast
		out.NeededSpeed = firstLoss.neededSpeed()
	}
	out.MajorityLoss = w.majorityLoss(hidden)
	out.Fixes, out.SizeFix = w.fixes(ctx, assumptions, hidden)
	return out, ctx.Err()
}

// forecast simulates the disk, and returns its node's part of the answer, without the consumers. If there are assumptions
// (assumes), the answer has no warning, because warnings are only about the real cluster.
func (d *disk) forecast(assumes bool) *adminv1.NodeOutlook {
	f := proto.CloneOf(d.Forecast)
	own := f.Disk
	f.Node = d.ID
	f.Disk = nil
	f.Consumers = nil
	out := &adminv1.NodeOutlook{Forecast: f, Lost: d.lost, Added: d.added, Unknown: !d.lost && d.space == nil}
	if d.space == nil {
		if d.lost {
			f.Stored = &adminv1.RateForecast{Reason: "the node is assumed to be lost"}
		}
		return out
	}
	d.full = d.space.Full()
	f.Disk = diskForecast(d.time, d.space.Free, d.full)
	f.Disk.AlarmTime = nil
	if !assumes {
		f.Disk.AlarmTime = own.GetAlarmTime()
		f.Disk.Warns = own.GetWarns()
	}
	// The node's write rate in each half hour is the sum of the shares of its logs.
	var mean, low, high [forecast.Horizon]float64
	for _, l := range d.space.Logs {
		for h := range mean {
			share := l.Share.At(h)
			mean[h] += share * l.In.Mean[h]
			low[h] += share * l.In.Low[h]
			high[h] += share * l.In.High[h]
		}
	}
	start := d.time.Truncate(forecast.Slot)
	f.Stored.StartTime = timestamppb.New(start)
	f.Stored.Mean = mean[:]
	f.Stored.Low = low[:]
	f.Stored.High = high[:]
	h := slices.Index(mean[:], slices.Max(mean[:])) // the half hour of the peak
	proven := cmp.Or(d.Report, new(Report)).Proven
	out.Peak = &adminv1.Peak{
		Time:   timestampAfter(start, time.Duration(h)*forecast.Slot),
		Rate:   mean[h],
		High:   high[h],
		Proven: proven,
		Fits:   mean[h] <= proven*sameRate,
	}
	return out
}

// sameRate is the factor within which two rates count as the same. Stored rates are rounded, and a steady
// load varies a little.
const sameRate = 1.05
