package httpapi

import (
	"fmt"
	"iter"
	"math"
	"net/http"
	"strconv"

	"github.com/tidewire/tidewire/broker/internal/frontend/records"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/record/recordjson"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// readRange answers with records of one partition, as JSON Lines. Its headers say where to continue.
func readRange(x *exchange) error {
	q := &x.query
	partition, err := strconv.ParseUint(x.path[1], 10, 32)
	if err != nil {
		return malformed("the partition %q is not a number: the first one is 0", x.path[1])
	}
	request := &logv1.ConsumeRequest{
		Stream:       x.path[0],
		Partition:    uint32(partition),
		Start:        q.start(),
		MaxWait:      q.duration("wait"),
		Linearizable: q.flag("linearizable"),
		StreamId:     q.number("stream_id", 0),
	}
	to := q.number("to", math.MaxUint64)
	limit := q.number("limit", math.MaxUint64)
	if request.MaxWait.AsDuration() > records.LongestWait {
		q.refuse("wait", "must be at most "+records.LongestWait.String())
	}
	if limit == 0 {
		q.refuse("limit", "must be at least 1")
	}
	if to < request.Start.GetOffset() {
		q.refuse("to", "is below from")
	}
	if q.err != nil {
		return q.err
	}
	got, err := readCall(x, logv1.LogService_Consume_FullMethodName, x.records.Consume, request,
		func(got *logv1.ConsumeResponse) *logv1.ConsumeResponse {
			for i, r := range got.Records {
				if r.Offset >= to || uint64(i) == limit {
					got.Records = got.Records[:i]
					got.NextOffset = r.Offset
					break
				}
			}
			return got
		})
	if err != nil {
		return err
	}
	next := got.NextOffset
	q.Set("stream_id", fmt.Sprint(got.StreamId))
	h := x.w.Header()
	h.Set("Tidewire-Next-Offset", fmt.Sprint(next))
	h.Set("Tidewire-High-Watermark", fmt.Sprint(got.HighWatermark))
	h.Set("Tidewire-Log-Start", fmt.Sprint(got.LogStart))
	q.Set("from", fmt.Sprint(next))
	if next < to {
		h.Set("Link", fmt.Sprintf(`<%s?%s>; rel="next"`, x.r.URL.EscapedPath(), q.Encode()))
	}
	x.begin(http.StatusOK, "application/x-ndjson")
	var line []byte
	for _, r := range got.Records {
		line = appendRecord(line[:0], r)
		if x.send(line) != nil {
			break // the client has gone, and gets no end of the body
		}
	}
	return nil
}

// appendRecord writes a record as `tidewire sub --json` does, with a newline. The line has no other line end.
func appendRecord(dst []byte, r *logv1.Record) []byte {
	var headers iter.Seq2[string, []byte]
	if len(r.Headers) > 0 {
		headers = func(yield func(string, []byte) bool) {
			for _, h := range r.Headers {
				if !yield(h.Name, h.Value) {
					return
				}
			}
		}
	}
	return recordjson.AppendWith(dst, &client.Record{
		Stream:    r.Stream,
		Subject:   r.Subject,
		Partition: r.Partition,
		Offset:    r.Offset,
		Epoch:     r.Epoch,
		Key:       r.Key,
		Value:     r.Value,
	}, r.Time.AsTime(), headers)
}
