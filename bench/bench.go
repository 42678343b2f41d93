// Package bench sends load to a running node and measures the result.
//
// With a fixed rate, latency counts from the planned send time of a record. If the node stalls, records that could not
// be sent in time count with all the time that they waited (no "coordinated omission"). Without a rate there is no
// planned time, and latency counts from the call that publishes the record. It then depends mostly on how many records
// are in flight.
//
// A run starts with a warm-up. What is measured after it depends on the workload:
//
//   - Publish for a duration without a rate counts the acks that arrive in that time. The latencies are those of the
//     records sent in it.
//   - Publish with a number of records, or with a rate, measures from the first counted record to the last ack. With a
//     number and no rate, it first waits until the warm-up is acknowledged.
//   - Replay measures from its request for records to the last record delivered.
//
// If ctx ends during the measurement, the workload returns both the result so far and the error of ctx.
package bench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	client "github.com/tidewire/tidewire/client/go"
)

// Result is what a run measured, and under which conditions.
type Result struct {
	Workload    string  `json:"workload" doc:"pub, sub or rtt"`
	Subject     string  `json:"subject" doc:"subject of the published records, or the filter of the reader"`
	Stream      string  `json:"stream,omitempty" doc:"the stream that stores the records"`
	Partitions  int     `json:"partitions" doc:"partitions of the stream, or of all streams that are read"`
	Connections int     `json:"connections" doc:"connections to the node"`
	InFlight    int     `json:"in_flight,omitempty" doc:"most publish calls without an answer, on each connection"`
	Batch       int     `json:"batch,omitempty" doc:"most records in a batch"`
	Size        int     `json:"size_bytes,omitempty" doc:"bytes in each value"`
	Rate        float64 `json:"rate_wanted,omitempty" doc:"requested records a second; missing if the rate is not limited"`

	Records uint64        `json:"records" doc:"records acknowledged or read during the measurement"`
	Bytes   uint64        `json:"bytes" doc:"bytes in their values"`
	Took    time.Duration `json:"took_ns" doc:"length of the measurement in nanoseconds"`
	Latency *Latency      `json:"latency,omitempty" doc:"distribution of the latency"`
	From    string        `json:"latency_from,omitempty" doc:"between which events latency is measured"`

	Quorum int    `json:"quorum,omitempty" doc:"fewest replicas on which a record was fsynced before its ack"`
	Voters int    `json:"voters,omitempty" doc:"replicas of the partition that quorum refers to"`
	Gaps   uint64 `json:"gaps,omitempty" doc:"offsets skipped, because the filter does not select their records"`
}

// PerSecond returns the records per second.
func (r *Result) PerSecond() float64 { return float64(r.Records) / r.Took.Seconds() }

// BytesPerSecond returns the bytes of values per second.
func (r *Result) BytesPerSecond() float64 { return float64(r.Bytes) / r.Took.Seconds() }

// Latency is a distribution of times.
type Latency struct {
	Count                          int64
	Mean, P50, P90, P99, P999, Max time.Duration
}

// latencyJSON is a Latency in microseconds.
type latencyJSON struct {
	Count int64   `json:"count" doc:"number of measured times"`
	Mean  float64 `json:"mean_us" doc:"mean, in microseconds"`
	P50   float64 `json:"p50_us" doc:"median, in microseconds"`
	P90   float64 `json:"p90_us" doc:"90th percentile, in microseconds"`
	P99   float64 `json:"p99_us" doc:"99th percentile, in microseconds"`
	P999  float64 `json:"p999_us" doc:"99.9th percentile, in microseconds"`
	Max   float64 `json:"max_us" doc:"longest, in microseconds"`
}

// JSONShape returns a value with the fields that MarshalJSON writes. Their tag doc says what they mean.
func (*Latency) JSONShape() any { return latencyJSON{} }

// MarshalJSON writes all times in microseconds.
func (l *Latency) MarshalJSON() ([]byte, error) {
	us := func(d time.Duration) float64 { return float64(d) / 1e3 }
	return json.Marshal(latencyJSON{
		Count: l.Count,
		Mean:  us(l.Mean),
		P50:   us(l.P50),
		P90:   us(l.P90),
		P99:   us(l.P99),
		P999:  us(l.P999),
		Max:   us(l.Max),
	})
}

// UnmarshalJSON reads what MarshalJSON wrote.
func (l *Latency) UnmarshalJSON(b []byte) error {
	var j latencyJSON
	if err := json.Unmarshal(b, &j); err != nil {
		return err
	}
	d := func(us float64) time.Duration { return time.Duration(math.Round(us * 1e3)) }
	*l = Latency{
		Count: j.Count,
		Mean:  d(j.Mean),
		P50:   d(j.P50),
		P90:   d(j.P90),
		P99:   d(j.P99),
		P999:  d(j.P999),
		Max:   d(j.Max),
	}
	return nil
}

// Histogram collects times with three significant digits. It is not safe for concurrent use.
type Histogram struct{ h *hdrhistogram.Histogram }

const maxLatency = 10 * time.Minute // longer times count as this one

// NewHistogram returns an empty Histogram.
func NewHistogram() *Histogram {
	return &Histogram{hdrhistogram.New(100, int64(maxLatency), 3)}
}

// Record adds one time. More than ten minutes count as ten minutes.
func (h *Histogram) Record(d time.Duration) {
	_ = h.h.RecordValue(int64(min(max(d, 0), maxLatency))) // the value is in range, so there is no error
}

// Add adds all times of o.
func (h *Histogram) Add(o *Histogram) { h.h.Merge(o.h) }

// Latency returns the distribution of the recorded times, or nil if there are none.
func (h *Histogram) Latency() *Latency {
	if h.h.TotalCount() == 0 {
		return nil
	}
	at := func(q float64) time.Duration { return time.Duration(h.h.ValueAtQuantile(q)) }
	return &Latency{
		Count: h.h.TotalCount(),
		Mean:  time.Duration(h.h.Mean()),
		P50:   at(50),
		P90:   at(90),
		P99:   at(99),
		P999:  at(99.9),
		Max:   time.Duration(h.h.Max()),
	}
}

// stream returns the stream that captures subject. If there is none, it creates one, named after the first token of
// subject. With partitions 0, the stream may have any number of partitions, and a new one has 1.
func stream(ctx context.Context, c *client.Client, subject string, partitions int) (client.Stream, error) {
	st, err := c.StreamOf(ctx, subject)
	if errors.Is(err, client.ErrUnknownStream) {
		name, _, _ := strings.Cut(subject, ".")
		st, err = c.CreateStream(ctx, client.StreamConfig{Name: name, Partitions: max(1, partitions)})
	}
	if err != nil {
		return st, err
	}
	if partitions != 0 && partitions != len(st.Partitions) {
		return st, fmt.Errorf(
			"stream %s, which captures %s, has %d partitions, not %d: choose another subject, or delete the stream",
			st.Name, subject, len(st.Partitions), partitions)
	}
	return st, nil
}

// values produces the values of records. All of them are parts of one random buffer, at changing positions.
type values struct {
	buf  []byte
	size int
	at   int
}

const valueBytes = 1 << 20

// newValues produces values of size bytes. They do not compress, or, if redundant is set, compress to about a quarter:
// then only 4 of every 16 bytes are random.
func newValues(size int, seed uint64, redundant bool) *values {
	v := &values{buf: make([]byte, valueBytes+size), size: size}
	src := rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)})
	_, _ = src.Read(v.buf) // never fails
	if redundant {
		for i := range v.buf {
			if i%16 >= 4 {
				v.buf[i] = 'a' + byte(i%16)
			}
		}
	}
	return v
}

// share returns the values for one of n connections. All use the same buffer, and each starts at another position.
func (v values) share(connection, n int) values {
	v.at = valueBytes / n * connection
	return v
}

func (v *values) next() []byte {
	b := v.buf[v.at : v.at+v.size]
	v.at += v.size
	if v.at >= valueBytes {
		v.at %= valueBytes
	}
	return b
}

// subjects returns n names below subject, or subject itself if n is below 2.
func subjects(subject string, n int) []string {
	if n < 2 {
		return []string{subject}
	}
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprintf("%s.%d", subject, i)
	}
	return names
}

// keys returns n different keys. For 0 it returns one nil key, which means no key.
func keys(n int) [][]byte {
	if n == 0 {
		return [][]byte{nil}
	}
	out := make([][]byte, n)
	for i := range out {
		out[i] = fmt.Appendf(nil, "%05x", i)
	}
	return out
}

// warmup interprets the Warmup of a workload: 0 means one second, and a negative value means none.
func warmup(d time.Duration) time.Duration {
	if d == 0 {
		return time.Second
	}
	return max(d, 0)
}
