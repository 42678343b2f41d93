package consume

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
)

const (
	// backlogEvery is how often a node counts the lag of consumers for its metrics.
	backlogEvery = 10 * time.Second
	// backlogBytes is how many bytes of records the node may read for one count. It reads records only for a consumer
	// whose filters cover part of a stream, and to find the age of the oldest unprocessed record.
	backlogBytes = 8 << 20
)

// WatchBacklogs updates the lag metrics of consumers periodically, until the node stops.
func (cs *Consumers) WatchBacklogs() {
	tick := time.NewTicker(backlogEvery)
	defer tick.Stop()
	for {
		cs.findIdle(time.Now())
		cs.CountBacklogs()
		cs.countStored()
		select {
		case <-tick.C:
		case <-cs.Ctx.Done():
			return
		}
	}
}

// CountBacklogs counts the lag of consumers in the partitions that this node leads. The Config.MetricStreams consumers
// with the most lag and failed jobs get a series each, and the others share one.
func (cs *Consumers) CountBacklogs() {
	budget := int64(backlogBytes)
	type key struct{ stream, consumer string }
	found := make(map[key]*telemetry.Backlog)
	catalog := cs.Catalog.State()
	maxSeries := max(cs.Config().MetricStreams, 0)
	var lags []telemetry.PartitionLag
	for at, p := range cs.replicas.Partitions.All() {
		if p.Gone.Load() || !p.Raft.IsLeader() || !Of(p).everUsed() {
			continue
		}
		if st := catalog.Stream(p.Stream().Name); st == nil || st.ID != at.Stream {
			continue // deleted: a new stream can have its name, and a duplicate series fails the scrape
		}
		states, _ := Of(p).splitStates(0, nil)
		const coversAll = true
		Of(p).CountLag(states, coversAll, &budget, &budget)
		for s := range eachConsumer(states) {
			k := key{p.Stream().Name, s.Name}
			if found[k] == nil {
				found[k] = &telemetry.Backlog{Stream: k.stream, Consumer: k.consumer}
			}
			found[k].Add(s.Left, s.Oldest)
			found[k].Failed += s.Failed
			if found[k].Oldest == s.Oldest {
				found[k].OldestDelay = s.OldestDelay
			}
			if s.Left > 0 {
				lags = append(lags, telemetry.PartitionLag{
					Stream:    k.stream,
					Consumer:  k.consumer,
					Partition: int(at.Number),
					Records:   s.Left,
				})
			}
		}
		if len(lags) > 2*maxSeries {
			lags = largestLags(lags, maxSeries)
		}
	}
	cs.PartitionLags.Store(new(largestLags(lags, maxSeries)))
	all := make([]telemetry.Backlog, 0, len(found))
	for _, b := range found {
		all = append(all, *b)
	}
	slices.SortFunc(all, func(a, b telemetry.Backlog) int {
		return cmp.Or(cmp.Compare(b.Records+b.Failed, a.Records+a.Failed), cmp.Compare(a.Stream, b.Stream),
			cmp.Compare(a.Consumer, b.Consumer))
	})
	if len(all) > maxSeries {
		others := telemetry.Backlog{Stream: telemetry.OtherStreams, Consumer: telemetry.OtherStreams}
		for _, b := range all[maxSeries:] {
			others.Add(b.Records, b.Oldest)
			others.Failed += b.Failed
		}
		all = append(all[:maxSeries], others)
	}
	cs.Backlogs.Store(&all)
}

// largestLags sorts the lags and returns the n largest. Names break ties, so that equal lags keep their series.
func largestLags(all []telemetry.PartitionLag, n int) []telemetry.PartitionLag {
	slices.SortFunc(all, func(a, b telemetry.PartitionLag) int {
		return cmp.Or(cmp.Compare(b.Records, a.Records), cmp.Compare(a.Stream, b.Stream),
			cmp.Compare(a.Consumer, b.Consumer), cmp.Compare(a.Partition, b.Partition))
	})
	return all[:min(len(all), n)]
}

// everUsed reports whether the partition has, or had, a consumer.
func (p *Partition) everUsed() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.state.Used() || len(p.derivableLocked()) > 0
}
