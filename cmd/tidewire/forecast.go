package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/internal/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const forecastLong = `Show when the disk of each node is full and which stream fills it, the busiest half hour of
the next day, and whether consumers that are behind catch up or lose records to retention.

Each node learns from its own rates of up to eight weeks. It answers after one day, and is
sure after a week. It shows no forecast while "the same as yesterday" does better.

BETWEEN holds with a probability of 80%. ERROR is the mean error of the node's forecasts of
the last two weeks. The plot shows the expected rate of each half hour.`

func (a *app) forecastCommand() *cobra.Command {
	var v *view
	var cn *connection
	c := &cobra.Command{
		Use: "forecast", Short: "Show when disks are full and whether consumers catch up", Long: forecastLong, Args: cobra.NoArgs,
		Example: "  tidewire forecast\n  tidewire forecast -o json | jq '.[] | select(.disk.full != null) | .node'",
		RunE: func(c *cobra.Command, _ []string) error {
			var out []forecastJSON
			err := cn.adminCall(c.Context(), explain.NodeRequest, "there is no forecast", func(ctx context.Context, conn *grpc.ClientConn) (err error) {
				out, err = cn.forecasts(ctx, conn)
				return err
			})
			if err != nil {
				return err
			}
			return v.print(out, func() { a.showForecasts(out, time.Now()) })
		},
	}
	cn = a.connection(c)
	v = a.view(c, []forecastJSON{})
	return c
}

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
	Consumers []consumerFullJSON `json:"consumers" doc:"consumers that are behind, in the partitions that the node leads"`
}

type diskFullJSON struct {
	Full   *time.Time `json:"full" doc:"when the disk is expected to be full; null: not within a week"`
	Early  *time.Time `json:"early" doc:"it is full before with a probability of 10%; null: not within a week"`
	Late   *time.Time `json:"late" doc:"it is full before with a probability of 90%; null: not within a week"`
	Stream string     `json:"stream" doc:"the stream that grows most"`
	Free   uint64     `json:"free_bytes" doc:"bytes that the node can take now"`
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
	Left     uint64     `json:"left" doc:"unfinished records"`
	Speed    float64    `json:"speed" doc:"records that it finishes in a second"`
	CaughtUp *time.Time `json:"caught_up" doc:"when it has caught up; null: not within a week"`
	Loses    *time.Time `json:"loses" doc:"when retention begins to delete records that it has not finished; null: not within a week"`
}

// forecasts asks each node of the cluster that answers. conn leads to one of them.
func (cn *connection) forecasts(ctx context.Context, conn *grpc.ClientConn) (out []forecastJSON, err error) {
	got, err := adminv1.NewClusterServiceClient(conn).GetCluster(ctx, &adminv1.GetClusterRequest{})
	if err != nil && status.Code(err) != codes.FailedPrecondition {
		return nil, err
	}
	ask := func(ctx context.Context, conn *grpc.ClientConn) error {
		r, err := adminv1.NewNodeServiceClient(conn).GetForecast(ctx, &adminv1.GetForecastRequest{})
		if err == nil {
			out = append(out, toForecastJSON(r.Forecast))
		}
		return err
	}
	nodes := got.GetCluster().GetNodes()
	if len(nodes) < 2 {
		return out, ask(ctx, conn)
	}
	for _, n := range nodes {
		err := fmt.Errorf("the node is down")
		if n.Reachable {
			each, cancel := context.WithTimeout(ctx, cn.timeout/time.Duration(len(nodes)))
			err = cn.askAdminAt(each, []string{n.Address}, ask)
			cancel()
		}
		switch {
		case status.Code(err) == codes.Unimplemented:
			out = append(out, forecastJSON{Node: n.Id, Reason: "the node runs an older version", Consumers: []consumerFullJSON{}})
		case err != nil && !n.Reachable:
			out = append(out, forecastJSON{Node: n.Id, Reason: err.Error(), Consumers: []consumerFullJSON{}})
		case err != nil:
			out = append(out, forecastJSON{Node: n.Id, Reason: "no answer: " + reason(err), Consumers: []consumerFullJSON{}})
		}
	}
	return out, nil
}

func toForecastJSON(f *adminv1.Forecast) forecastJSON {
	at := func(t *timestamppb.Timestamp) *time.Time {
		if t == nil {
			return nil
		}
		return prose.TimeOf(t.AsTime())
	}
	r := f.GetStored()
	out := forecastJSON{Node: f.Node, Reason: r.GetReason(), Answers: at(r.GetAnswerTime()), Sure: r.GetSure(), Compared: r.GetCompared(), Error: r.GetError(),
		Yesterday: r.GetYesterdayError(), Consumers: []consumerFullJSON{}}
	if len(r.GetMean()) > 0 {
		out.Stored = &rateForecastJSON{r.StartTime.AsTime(), r.Mean, r.Low, r.High, r.Highest}
	}
	if d := f.Disk; d != nil {
		out.Disk = &diskFullJSON{at(d.FullTime), at(d.EarlyTime), at(d.LateTime), d.Stream, d.FreeBytes}
	}
	for _, c := range f.Consumers {
		out.Consumers = append(out.Consumers, consumerFullJSON{c.Stream, c.Consumer, c.LeftRecords, c.Speed, at(c.CaughtUpTime), at(c.LosesTime)})
	}
	return out
}

func (a *app) showForecasts(all []forecastJSON, now time.Time) {
	rows := [][]string{{"NODE", "DISK FULL", "BETWEEN", "FILLED BY", "PEAK", "AT", "ERROR"}}
	consumers := [][]string{{"CONSUMER", "STREAM", "LEFT", "SPEED", "CAUGHT UP", "LOSES RECORDS"}}
	var notes, plots []string
	for i := range all {
		f := &all[i]
		node := strconv.FormatUint(f.Node, 10)
		if f.Stored == nil || f.Disk == nil {
			note := "Node " + node + " has no forecast: " + f.Reason + "."
			if f.Answers != nil {
				note += " It tries again " + prose.When(f.Answers, now) + "."
			}
			notes = append(notes, note)
			continue
		}
		peak := 0
		for h, v := range f.Stored.Mean {
			if v > f.Stored.Mean[peak] {
				peak = h
			}
		}
		busiest := f.Stored.Start.Add(time.Duration(peak) * 30 * time.Minute)
		off := "not known yet"
		if f.Compared > 0 {
			off = fmt.Sprintf("%.0f%%", 100*f.Error)
		}
		if !f.Sure {
			off += ", not sure yet"
		}
		between := "-"
		if f.Disk.Early != nil {
			between = strings.TrimPrefix(prose.When(f.Disk.Early, now), "in ") + " and " + strings.TrimPrefix(prose.When(f.Disk.Late, now), "in ")
		}
		filler := f.Disk.Stream
		if filler == "" {
			filler = "-"
		}
		rows = append(rows, []string{node, prose.When(f.Disk.Full, now), between, filler, prose.Size(uint64(f.Stored.Mean[peak])) + "/s", busiest.Local().Format("15:04"), off})
		plots = append(plots, fmt.Sprintf("node %s  %s", node, plot(f.Stored.Mean)))
		if high := f.Stored.High[peak]; f.Sure && high > 1.2*f.Stored.Highest {
			notes = append(notes, fmt.Sprintf("Node %s may have to store up to %s/s at its peak, more than in any half hour before (%s/s).", node, prose.Size(uint64(high)), prose.Size(uint64(f.Stored.Highest))))
		}
		for _, c := range f.Consumers {
			consumers = append(consumers, []string{c.Consumer, c.Stream, prose.Count(c.Left), prose.Rate(c.Speed), prose.When(c.CaughtUp, now), prose.When(c.Loses, now)})
		}
	}
	if len(rows) > 1 {
		a.headed(rows)
		fmt.Fprintf(a.out, "\nstored in each half hour of the next day, from %s\n", all[firstWith(all)].Stored.Start.Local().Format("15:04"))
		fmt.Fprintln(a.out, strings.Join(plots, "\n"))
	}
	if len(consumers) > 1 {
		fmt.Fprintln(a.out)
		a.headed(consumers)
	}
	notes = append(notes, uneven(all)...)
	if len(notes) > 0 && len(rows) > 1 {
		fmt.Fprintln(a.out)
	}
	for _, n := range notes {
		fmt.Fprintln(a.out, n)
	}
}

func firstWith(all []forecastJSON) int {
	return slices.IndexFunc(all, func(f forecastJSON) bool { return f.Stored != nil && f.Disk != nil })
}

// uneven names the node that will store much more than the others, and among three or more nodes the one that will store much less.
func uneven(all []forecastJSON) (notes []string) {
	day := make(map[uint64]float64)
	total := 0.0
	for i := range all {
		if all[i].Stored != nil {
			for _, v := range all[i].Stored.Mean {
				day[all[i].Node] += v
				total += v
			}
		}
	}
	if len(day) < 2 || total == 0 {
		return nil
	}
	for _, node := range slices.Sorted(maps.Keys(day)) {
		others := (total - day[node]) / float64(len(day)-1)
		switch part := day[node] / max(others, 1); {
		case part > 1.5:
			notes = append(notes, fmt.Sprintf("Node %d will store %.1f times as much as the other nodes on average. To spread the work: tidewire cluster rebalance", node, part))
		case part < 1/1.5 && len(day) > 2:
			notes = append(notes, fmt.Sprintf("Node %d will store only %.0f%% of what the other nodes do on average. To spread the work: tidewire cluster rebalance", node, 100*part))
		}
	}
	return notes
}

// plot draws values as bars. The highest is full.
func plot(values []float64) string {
	bars := []rune("▁▂▃▄▅▆▇█")
	top := slices.Max(values)
	var b strings.Builder
	for _, v := range values {
		i := 0
		if top > 0 {
			i = int(v / top * float64(len(bars)-1))
		}
		b.WriteRune(bars[i])
	}
	return b.String()
}
