package examine

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/diagnose/catchup"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// forecastText writes the parts of a forecast.
type forecastText struct {
	*adminv1.GetClusterForecastResponse
	now   time.Time
	known []*adminv1.NodeOutlook // the nodes that have a forecast
}

// showForecast prints the answers for the cluster, then the tables, then what is not known and what would help.
func showForecast(a *cli.App, r *adminv1.GetClusterForecastResponse, assumed []*adminv1.Assumption, now time.Time) {
	known := slices.DeleteFunc(slices.Clone(r.Nodes), func(n *adminv1.NodeOutlook) bool {
		return n.Forecast.Disk == nil || len(n.Forecast.Stored.GetMean()) == 0
	})
	t := forecastText{GetClusterForecastResponse: r, now: now, known: known}
	separator := ""
	paragraph := func(lines []string) {
		if len(lines) > 0 {
			fmt.Fprintln(a.Out, separator+strings.Join(lines, "\n"))
			separator = "\n"
		}
	}
	table := func(rows [][]string) {
		if len(rows) > 1 {
			fmt.Fprint(a.Out, separator)
			a.Headed(rows)
			separator = "\n"
		}
	}
	if _, clause := ifTexts(assumed); clause != "" {
		paragraph([]string{"If " + clause + ":"})
	}
	switch {
	case len(t.known) > 0:
		paragraph([]string{t.majority(), t.firstLoss(), t.peak()})
	case r.MajorityLoss != nil:
		paragraph([]string{t.majority()})
	}
	table(t.nodes())
	paragraph(t.plots())
	table(t.consumers())
	notes := t.notes()
	// Advise a rebalance only on the basis of history: the traffic of a few minutes is no reason to move replicas.
	if len(assumed) == 0 && !slices.ContainsFunc(t.known, byPresentRate) {
		notes = append(notes, unevenLoadNotes(t.known)...)
	}
	paragraph(notes)
	paragraph(t.fixes())
}

// aWeek is how far a forecast looks ahead, unless it says something else.
const aWeek = 7 * 24 * time.Hour

// within returns a phrase for how far the forecast of the disks looks ahead, such as "within a week".
func (t *forecastText) within() string {
	if t.Horizon.AsDuration() == aWeek {
		return "within a week"
	}
	return fmt.Sprintf("within %d days", horizonDays(t.GetClusterForecastResponse))
}

// when says how far away a time is, such as "in 2h30m". For nil, it returns "not " and the phrase [within].
func (t *forecastText) when(at *timestamppb.Timestamp, within string) string {
	switch d := at.AsTime().Sub(t.now); {
	case at == nil:
		return "not " + within
	case d < time.Minute:
		return "now"
	case d >= time.Hour && d < 6*time.Hour:
		return "in " + prose.Roughly(d)
	}
	return prose.When(new(at.AsTime()), t.now)
}

// between describes a range of times. It returns "" if both ends read the same.
func (t *forecastText) between(early, late *timestamppb.Timestamp) string {
	from := strings.TrimPrefix(t.when(early, ""), "in ")
	to := strings.TrimPrefix(t.when(late, ""), "in ")
	switch {
	case from == to:
		return ""
	case late == nil:
		return from + " or later"
	}
	return from + " and " + to
}

// event says when something is expected, and its range. Without an expected time it says when it may happen.
func (t *forecastText) event(expected, early, late *timestamppb.Timestamp) string {
	switch between := t.between(early, late); {
	case expected == nil:
		return t.when(early, "") + " if traffic is higher than expected"
	case between == "":
		return t.when(expected, "")
	case late == nil:
		return t.when(expected, "") + " (" + t.when(early, "") + " at the earliest)"
	default:
		return t.when(expected, "") + " (between " + between + ")"
	}
}

// majority returns the sentence about the first partition that loses its majority.
func (t *forecastText) majority() string {
	m := t.MajorityLoss
	if m == nil {
		return "No partition loses its majority " + t.within() + t.caveat() + "."
	}
	name := fmt.Sprintf("Partition %d of stream %s", m.Partition, m.Stream)
	if m.Stream == "" {
		name = "A partition of a stream that you may not see"
	}
	var causes, full []string
	for _, n := range t.Nodes {
		switch id := n.Forecast.Node; {
		case !slices.Contains(m.Nodes, id):
		case n.Lost:
			causes = append(causes, fmt.Sprintf("node %d is lost", id))
		case n.Unknown:
			causes = append(causes, fmt.Sprintf("node %d does not answer", id))
		default:
			full = append(full, strconv.FormatUint(id, 10))
		}
	}
	if len(full) == 1 {
		causes = append(causes, "the disk of node "+full[0]+" is full")
	} else if len(full) > 1 {
		causes = append(causes, "the disks of nodes "+joinWithAnd(full)+" are full")
	}
	text := fmt.Sprintf("%s loses its majority %s: %s.",
		name, t.event(m.Time, m.EarlyTime, m.LateTime), joinWithAnd(causes))
	if m.Others > 0 {
		text += " " + prose.Numbered(m.Others, "other partition does", "other partitions do") + " too."
	}
	return text
}

// caveat returns a phrase that qualifies good news if some nodes have no forecast; otherwise "".
func (t *forecastText) caveat() string {
	if slices.ContainsFunc(t.Nodes, (*adminv1.NodeOutlook).GetUnknown) {
		return ", as far as the nodes are known"
	}
	return ""
}

// firstLoss returns the sentence about the first consumer that loses records.
func (t *forecastText) firstLoss() string {
	c := t.FirstLoss
	if c == nil {
		return "No lagging consumer loses records within a week" + t.caveat() + "."
	}
	text := fmt.Sprintf("Consumer %s is the first to lose records, of stream %s, %s.",
		c.Consumer, c.Stream, t.event(c.LosesTime, c.EarlyTime, c.LateTime))
	if t.NeededSpeed > c.Speed {
		text += fmt.Sprintf(" There it processes %s, and needs %s.", prose.Rate(c.Speed), prose.Rate(t.NeededSpeed))
	}
	return text
}

// peak returns the sentence about the next day's peak. It names the node whose peak is furthest above the highest rate
// that it has stored so far. An added node has stored nothing, so it does not count.
func (t *forecastText) peak() string {
	over := slices.DeleteFunc(slices.Clone(t.known), func(n *adminv1.NodeOutlook) bool { return n.Added || n.Peak.Fits })
	if len(over) == 0 {
		fits := "The peak of the next day fits"
		if slices.ContainsFunc(t.Nodes, byPresentRate) {
			fits += " if the present rate continues"
		}
		if slices.ContainsFunc(t.known, (*adminv1.NodeOutlook).GetAdded) {
			return fits + t.caveat() + ": each current node has stored as much without trouble."
		}
		return fits + t.caveat() + ": each node has stored as much without trouble."
	}
	n := slices.MaxFunc(over, func(a, b *adminv1.NodeOutlook) int {
		return cmp.Compare(a.Peak.Rate/max(a.Peak.Proven, 1), b.Peak.Rate/max(b.Peak.Proven, 1))
	})
	return fmt.Sprintf(
		"The peak of the next day may not fit: node %d is to store %s (up to %s), and has stored at most %s without trouble.",
		n.Forecast.Node, byteRate(n.Peak.Rate), byteRate(n.Peak.High), byteRate(n.Peak.Proven))
}

// byPresentRate reports whether a node's forecast only extends the traffic of the last minutes.
func byPresentRate(n *adminv1.NodeOutlook) bool {
	return n.Forecast.Stored.GetBasis() == adminv1.ForecastBasis_FORECAST_BASIS_PRESENT_RATE
}

func byteRate(rate float64) string { return prose.Size(uint64(rate)) + "/s" }

// nodes returns the table with a row for each node. PROVEN is the highest rate that a node has stored without trouble,
// and ERROR is how far its earlier forecasts were off.
func (t *forecastText) nodes() [][]string {
	rows := [][]string{{"NODE", "DISK FULL", "BETWEEN", "FILLED BY", "PEAK", "AT", "PROVEN", "BASIS", "ERROR"}}
	for _, n := range t.known {
		d := n.Forecast.Disk
		s := n.Forecast.Stored
		node := strconv.FormatUint(n.Forecast.Node, 10)
		peakTime := "-"
		proven := "-"
		errorText := "-"
		if n.Added {
			node += " (new)"
		} else if n.Peak != nil {
			proven = byteRate(n.Peak.Proven)
		}
		peak := slices.Max(s.Mean)
		if peak > slices.Min(s.Mean) {
			untilPeak := time.Duration(slices.Index(s.Mean, peak)) * 30 * time.Minute // Mean has a value per half hour
			peakTime = s.StartTime.AsTime().Add(untilPeak).Local().Format("15:04")
		}
		if s.Compared > 0 {
			errorText = fmt.Sprintf("%.0f%%", 100*s.Error)
		}
		basis := basisText(s.Basis)
		filledBy := ""
		if d.FullTime != nil || d.EarlyTime != nil {
			filledBy = d.Stream
		}
		if !s.Sure && !n.Added && !byPresentRate(n) {
			basis += ", not sure yet"
		}
		full := t.when(d.FullTime, t.within())
		between := prose.OrDash(t.between(d.EarlyTime, d.LateTime))
		rows = append(rows, []string{node, full, between, prose.OrDash(filledBy), byteRate(peak),
			peakTime, proven, basis, errorText})
	}
	return rows
}

// plots draws the next day of the nodes whose rate will change.
func (t *forecastText) plots() (lines []string) {
	for _, n := range t.known {
		s := n.Forecast.Stored
		if slices.Max(s.Mean) == slices.Min(s.Mean) {
			continue
		}
		if lines == nil {
			lines = []string{"stored in each half hour of the next day, from " + s.StartTime.AsTime().Local().Format("15:04")}
		}
		lines = append(lines, fmt.Sprintf("node %d  %s", n.Forecast.Node, plot(s.Mean)))
	}
	return lines
}

// consumers has one row for each consumer.
func (t *forecastText) consumers() [][]string {
	const within = "within a week"
	var all catchup.Forecasts
	streams := make(map[string][]string) // by consumer
	for _, n := range t.Nodes {
		for _, c := range n.Forecast.Consumers {
			all = append(all, c)
			streams[c.Consumer] = append(streams[c.Consumer], c.Stream)
		}
	}
	rows := [][]string{{"CONSUMER", "STREAM", "LAG", "SPEED", "CAUGHT UP", "LOSES RECORDS", "BETWEEN"}}
	for _, name := range slices.Sorted(maps.Keys(streams)) {
		in := slices.Compact(slices.Sorted(slices.Values(streams[name])))
		c := all.Of(name, in...)
		caughtUp := t.when(c.CaughtUpTime, within)
		d := c.CaughtUpTime.AsTime().Sub(t.now)
		if c.CaughtUpTime != nil && d >= time.Second && d < time.Hour {
			caughtUp = "in " + prose.Roughly(d) // as precisely as `tidewire why` says it
		}
		lag := prose.AtMost(c.LeftAtMost, prose.Count(c.LeftRecords))
		losesRecords := t.when(c.LosesTime, within)
		between := prose.OrDash(t.between(c.EarlyTime, c.LateTime))
		rows = append(rows, []string{name, prose.SomeNames(in), lag, prose.Rate(c.Speed), caughtUp, losesRecords, between})
	}
	return rows
}

// notes says which nodes are unknown, and what the forecasts rest on.
func (t *forecastText) notes() (lines []string) {
	for _, n := range t.Nodes {
		s := n.Forecast.Stored
		if !n.Unknown {
			continue
		}
		note := fmt.Sprintf("Node %d has no forecast: %s.", n.Forecast.Node, s.GetReason())
		if at := s.GetAnswerTime(); at != nil {
			note += " It tries again in " + prose.Roughly(max(at.AsTime().Sub(t.now), time.Second)) + "."
		}
		lines = append(lines, note)
	}
	if slices.ContainsFunc(t.Nodes, byPresentRate) {
		lines = append(lines, `"Present rate" assumes that the traffic of the last minutes continues.`)
	}
	return lines
}

// fixes lists the changes that would keep the disks from filling.
func (t *forecastText) fixes() (lines []string) {
	for _, fix := range t.Fixes {
		if lines == nil {
			lines = []string{"No disk is expected to be full " + t.within() + " with any one of these changes:"}
		}
		values, clause := ifTexts(fix.Assumptions)
		lines = append(lines, fmt.Sprintf("  %s (--if %s)", clause, strings.Join(values, " --if ")))
	}
	return lines
}

// joinWithAnd joins the parts of a sentence with commas, and the last with "and".
func joinWithAnd(parts []string) string {
	if len(parts) < 2 {
		return strings.Join(parts, "")
	}
	return strings.Join(parts[:len(parts)-1], ", ") + " and " + parts[len(parts)-1]
}

// unevenLoadNotes names the node that will store much more than the others, and among three or more nodes the one that
// will store much less.
func unevenLoadNotes(all []*adminv1.NodeOutlook) (notes []string) {
	dailyLoad := make(map[uint64]float64)
	total := 0.0
	for _, n := range all {
		for _, v := range n.Forecast.Stored.GetMean() {
			dailyLoad[n.Forecast.Node] += v
			total += v
		}
	}
	if len(dailyLoad) < 2 || total == 0 {
		return nil
	}
	for _, node := range slices.Sorted(maps.Keys(dailyLoad)) {
		others := (total - dailyLoad[node]) / float64(len(dailyLoad)-1)
		switch ratio := dailyLoad[node] / max(others, 1); {
		case ratio > 1.5:
			notes = append(notes, fmt.Sprintf(
				"Node %d will store %.1f times as much as the other nodes on average. To spread the work: tidewire cluster rebalance",
				node, ratio))
		case ratio < 1/1.5 && len(dailyLoad) > 2:
			notes = append(notes, fmt.Sprintf(
				"Node %d will store only %.0f%% of what the other nodes do on average. To spread the work: tidewire cluster rebalance",
				node, 100*ratio))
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
