package console

import (
	"context"
	"slices"
	"time"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// HistoryStep is the time between two points of a history.
const HistoryStep = 10 * time.Second

// Series identifies a time series. Without a consumer, it is the records per second that were published to the streams.
// With one, it is that consumer's lag in the streams.
type Series struct {
	Streams  []uint64 `json:"streams"` // ids
	Consumer string   `json:"consumer"`
}

// Sum is the value of a series at one time.
type Sum struct {
	Value      float64 `json:"value"`
	Partitions int     `json:"partitions"` // how many partitions Value covers
}

// historyPoint is one step of a history for the page. A point with only an age is a gap.
type historyPoint struct {
	Age    int64    `json:"age"` // ms; so the clocks of the nodes and of the browser need not agree
	Pulses []Pulse  `json:"pulses,omitempty"`
	Value  *float64 `json:"value,omitempty"`
}

// ageOf returns the age of a step in ms. The newest point of a node is half a step old on average.
func ageOf(step int) int64 { return (time.Duration(step)*HistoryStep + HistoryStep/2).Milliseconds() }

// pastPulses returns the history of all nodes' metric samples (see Pulse), the oldest step first.
func (c *Console) pastPulses(ctx context.Context, _ *adminv1.GetForecastRequest) ([]historyPoint, error) {
	out := []historyPoint{}
	for step, pulses := range slices.Backward(c.meter.PastPulses(ctx)) {
		out = append(out, historyPoint{Age: ageOf(step), Pulses: pulses})
	}
	return out, nil
}

// pastOfStream returns the history of a stream's publish rate, if the caller may get the stream.
func (c *Console) pastOfStream(ctx context.Context, r *adminv1.GetStreamRequest) ([]historyPoint, error) {
	got, err := c.admin.GetStream(ctx, r)
	if err != nil {
		return nil, err
	}
	return c.historyOf(ctx, Series{Streams: []uint64{got.Stream.Id}}, int(got.Stream.Partitions)), nil
}

// pastOfConsumer returns the history of a consumer's lag, if the caller may get the consumer. It covers only the
// streams in which the caller may see the consumer.
func (c *Console) pastOfConsumer(ctx context.Context, r *adminv1.GetConsumerRequest) ([]historyPoint, error) {
	got, err := c.admin.GetConsumer(ctx, r)
	if err != nil {
		return nil, err
	}
	series := Series{Consumer: r.Consumer}
	for _, p := range got.Consumer.PartitionStates {
		series.Streams = append(series.Streams, p.StreamId)
	}
	series.Streams = slices.Compact(series.Streams)
	return c.historyOf(ctx, series, len(got.Consumer.PartitionStates)), nil
}

// historyOf returns the points of a series, the oldest first. A sum that lacks one of the partitions would be too low, so
// it is a gap.
func (c *Console) historyOf(ctx context.Context, series Series, partitions int) []historyPoint {
	out := []historyPoint{}
	for step, sum := range slices.Backward(c.meter.PastSums(ctx, series)) {
		if sum.Partitions >= partitions {
			out = append(out, historyPoint{Age: ageOf(step), Value: &sum.Value})
		} else if len(out) > 0 {
			out = append(out, historyPoint{Age: ageOf(step)})
		}
	}
	return out
}
