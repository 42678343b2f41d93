package examine

import (
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// forecastJSON is the forecast of one node, as --json prints it.
type forecastJSON struct {
	Node      uint64             `json:"node" doc:"number of the node"`
	Reason    string             `json:"reason,omitempty" doc:"why there is no forecast"`
	Answers   *time.Time         `json:"answers,omitempty" doc:"from when the node will have one"`
	Sure      bool               `json:"sure" doc:"the node knows a week or more, and has compared enough forecasts with what came"`
	Compared  uint32             `json:"compared" doc:"how many earlier forecasts the node has compared with what came"`
	Error     float64            `json:"error" doc:"mean error of those forecasts, as a part of the mean rate"`
	Yesterday float64            `json:"yesterday_error" doc:"mean error of 'the same as yesterday' meanwhile"`
	Disk      *diskFullJSON      `json:"disk,omitempty" doc:"when the disk is full; missing if there is no forecast"`
	Stored    *rateForecastJSON  `json:"stored,omitempty" doc:"bytes a second that the node will store; missing if there is no forecast"`
	Consumers []consumerFullJSON `json:"consumers" doc:"the lagging consumers that this node forecasts; each consumer and stream is at one node, and covers all partitions"`
	Basis     string             `json:"basis,omitempty" doc:"what the forecast rests on: present rate or learned"`
	Assumed   string             `json:"assumed,omitempty" doc:"lost or added, if --if says so"`
	Peak      *peakJSON          `json:"peak,omitempty" doc:"the busiest half hour of the next day"`
	Majority  *majorityJSON      `json:"majority_loss,omitempty" doc:"the first partition of the cluster that loses its majority; only at the node whose failure decides that"`
	Fixes     [][]string         `json:"fixes,omitempty" doc:"at each node whose disk fills: the smallest changes with which no disk of the cluster does, each as values of --if"`
}

type diskFullJSON struct {
	Full   *time.Time `json:"full" doc:"when the disk is expected to be full; null: not within a week"`
	Early  *time.Time `json:"early" doc:"it is full before with a probability of 10%; null: not within a week"`
	Late   *time.Time `json:"late" doc:"it is full before with a probability of 90%; null: not within a week"`
	Stream string     `json:"stream" doc:"the stream that grows most"`
	Free   uint64     `json:"free_bytes" doc:"bytes that the node can take now"`
	Days   int        `json:"days" doc:"how many days these times look ahead: 7, or more if --if lets a stream keep its records longer"`
}

type rateForecastJSON struct {
	Start   time.Time `json:"start" doc:"when the first half hour begins"`
	Mean    []float64 `json:"mean" doc:"expected rate of each half hour"`
	Low     []float64 `json:"low" doc:"90% of the half hours should lie between low and high"`
	High    []float64 `json:"high" doc:"see low"`
	Highest float64   `json:"highest" doc:"busiest half hour that the node knows"`
}

type consumerFullJSON struct {
	Stream   string     `json:"stream" doc:"name of the stream"`
	Consumer string     `json:"consumer" doc:"name of the consumer"`
	Left     uint64     `json:"left" doc:"lag in records"`
	AtMost   bool       `json:"left_at_most,omitempty" doc:"left is an upper limit"`
	Speed    float64    `json:"speed" doc:"records that it processes per second"`
	CaughtUp *time.Time `json:"caught_up" doc:"when it has caught up; null: not within a week"`
	Loses    *time.Time `json:"loses" doc:"when retention begins to delete records that it has not processed; null: not within a week"`
	Early    *time.Time `json:"early" doc:"it loses records before with a probability of 10%; null: not within a week"`
	Late     *time.Time `json:"late" doc:"it loses records before with a probability of 90%; null: not within a week"`
	First    bool       `json:"first" doc:"it is the first consumer of the cluster that loses records"`
	Needed   float64    `json:"needed_speed,omitempty" doc:"of the first: the lowest speed at which it loses none"`
}

type peakJSON struct {
	Time   time.Time `json:"time" doc:"when it begins"`
	Rate   float64   `json:"rate" doc:"bytes a second that the node is expected to store"`
	High   float64   `json:"high" doc:"the rate is higher with a probability of 5%"`
	Proven float64   `json:"proven" doc:"the highest rate that the node has stored without trouble"`
	Fits   bool      `json:"fits" doc:"rate is at most 5% above proven"`
}

type majorityJSON struct {
	Stream    string     `json:"stream" doc:"name of the stream; empty if you may not see it"`
	Partition uint32     `json:"partition" doc:"number of the partition"`
	Time      *time.Time `json:"time" doc:"when it is expected; null: not within the days of the forecast"`
	Early     *time.Time `json:"early" doc:"the same if all disks are full early"`
	Late      *time.Time `json:"late" doc:"the same if all disks are full late"`
	Nodes     []uint64   `json:"nodes" doc:"the nodes that the partition lacks then"`
	Others    uint32     `json:"others" doc:"how many other partitions lose their majority at the same time"`
}

func toForecastJSON(r *adminv1.GetClusterForecastResponse) (all []forecastJSON) {
	at := func(t *timestamppb.Timestamp) *time.Time {
		if t == nil {
			return nil
		}
		return prose.TimeOf(t.AsTime())
	}
	var fixes [][]string
	for _, fix := range r.Fixes {
		values, _ := ifTexts(fix.Assumptions)
		fixes = append(fixes, values)
	}
	for _, n := range r.Nodes {
		f := n.Forecast
		s := n.Forecast.GetStored()
		out := forecastJSON{
			Node:      f.Node,
			Reason:    s.GetReason(),
			Answers:   at(s.GetAnswerTime()),
			Sure:      s.GetSure(),
			Compared:  s.GetCompared(),
			Error:     s.GetError(),
			Yesterday: s.GetYesterdayError(),
			Consumers: []consumerFullJSON{},
		}
		if len(s.GetMean()) > 0 {
			out.Stored = &rateForecastJSON{
				Start:   s.StartTime.AsTime(),
				Mean:    s.Mean,
				Low:     s.Low,
				High:    s.High,
				Highest: s.Highest,
			}
			out.Basis = basisText(s.Basis)
		}
		if n.Lost {
			out.Assumed = "lost"
		} else if n.Added {
			out.Assumed = "added"
		}
		if d := f.Disk; d != nil {
			out.Disk = &diskFullJSON{
				Full:   at(d.FullTime),
				Early:  at(d.EarlyTime),
				Late:   at(d.LateTime),
				Stream: d.Stream,
				Free:   d.FreeBytes,
				Days:   horizonDays(r),
			}
		}
		if f.Disk.GetFullTime() != nil {
			out.Fixes = fixes
		}
		if p := n.Peak; p != nil {
			out.Peak = &peakJSON{Time: p.Time.AsTime(), Rate: p.Rate, High: p.High, Proven: p.Proven, Fits: p.Fits}
		}
		if m := r.MajorityLoss; len(m.GetNodes()) > 0 && m.Nodes[len(m.Nodes)-1] == f.Node {
			out.Majority = &majorityJSON{
				Stream:    m.Stream,
				Partition: m.Partition,
				Time:      at(m.Time),
				Early:     at(m.EarlyTime),
				Late:      at(m.LateTime),
				Nodes:     m.Nodes,
				Others:    m.Others,
			}
		}
		for _, c := range f.Consumers {
			one := consumerFullJSON{
				Stream:   c.Stream,
				Consumer: c.Consumer,
				Left:     c.LeftRecords,
				AtMost:   c.LeftAtMost,
				Speed:    c.Speed,
				CaughtUp: at(c.CaughtUpTime),
				Loses:    at(c.LosesTime),
				Early:    at(c.EarlyTime),
				Late:     at(c.LateTime),
			}
			one.First = proto.Equal(c, r.FirstLoss)
			if one.First {
				one.Needed = r.NeededSpeed
			}
			out.Consumers = append(out.Consumers, one)
		}
		all = append(all, out)
	}
	return all
}

func horizonDays(r *adminv1.GetClusterForecastResponse) int {
	return int(r.Horizon.AsDuration() / (24 * time.Hour))
}

// basisText names the basis of a forecast.
func basisText(b adminv1.ForecastBasis) string {
	if b == adminv1.ForecastBasis_FORECAST_BASIS_PRESENT_RATE {
		return "present rate"
	}
	return "learned"
}
