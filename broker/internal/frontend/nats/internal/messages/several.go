package messages

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"

	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/large"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
)

// The limits of a direct get of several messages. They are those of nats-server.
const (
	maxBytes    = 64 << 20
	maxSubjects = 1024
)

// Getter is the client of a direct get.
type Getter struct {
	Stream  string                                    // as the client calls it
	MayRead func(filter string) error                 // an empty filter stands for all subjects of the stream
	Send    func(head, data []byte, hold *large.Hold) // waits while the client has much to read
}

// answer sends the messages of one request.
type answer struct {
	Getter
	request     *jsapi.DirectRequest
	pending     uint64 // messages that the request could still get
	last        uint64 // sequence of the last one that was sent
	sent, bytes int
}

func (a *answer) full() bool {
	limit := maxBytes
	if a.request.MaxBytes > 0 {
		limit = min(limit, a.request.MaxBytes)
	}
	batchFull := a.request.Batch > 0 && a.sent >= a.request.Batch
	return batchFull || a.bytes >= limit
}

func (a *answer) send(m *Message) error {
	defer m.Hold.Release()
	if err := a.MayRead(string(m.Subject)); err != nil {
		return err
	}
	a.sent++
	a.bytes = a.bytes + len(m.Subject) + len(m.Head) + len(m.Data)
	a.pending = max(a.pending, 1) - 1
	a.Send(m.DirectHead(a.Stream, a.request.NoHeaders, a.progress()...), m.Data, m.Hold)
	a.last = Sequence(m.Offset)
	return nil
}

func (a *answer) progress() []string {
	return []string{"Nats-Num-Pending: " + strconv.FormatUint(a.pending, 10),
		"Nats-Last-Sequence: " + strconv.FormatUint(a.last, 10)}
}

// end sends the final status: "204 EOB" with the extra header lines, or emptyStatus if no message was sent.
func (a *answer) end(emptyStatus string, lines ...string) {
	if a.sent == 0 {
		a.Send(protocol.Status(emptyStatus), nil, nil)
	} else {
		a.Send(protocol.Status("204 EOB", append(a.progress(), lines...)...), nil, nil)
	}
}

// GetSeveral answers a direct get of several messages. After an error, the caller has to end the answer.
func (s Stream) GetSeveral(ctx context.Context, r *jsapi.DirectRequest, to Getter) (err error) {
	a := &answer{Getter: to, request: r}
	from := max(r.Seq, 1) - 1
	if len(r.LastOf) > maxSubjects {
		a.end("413 Too Many Results")
		return nil
	}
	filters := r.LastOf
	if len(filters) == 0 {
		filters = []string{r.Next}
	}
	for _, filter := range filters {
		if err := to.MayRead(filter); err != nil {
			return err
		}
	}
	if !r.Time.IsZero() {
		if from, err = s.offsetAt(r.Time); err != nil {
			return err
		}
	}
	if len(r.LastOf) > 0 {
		return s.sendLast(ctx, a, from)
	}
	return s.sendNext(ctx, a, from)
}

// sendNext sends the messages from an offset on.
func (s Stream) sendNext(ctx context.Context, a *answer, from uint64) error {
	next := jsapi.GetRequest{Seq: Sequence(from), Next: cmp.Or(a.request.Next, ">")}
	var want *subjectindex.Selection // without a filter, the index counts whole blocks
	if next.Next != ">" {
		want = subjectindex.NewSelection(next.Next)
	}
	if err := s.Rules.LookFrom(from, func(x *subjectindex.Index) { a.pending = x.Count(from, want) }); err != nil {
		return err
	}
	for !a.full() {
		m, err := s.Find(ctx, &next)
		if err == nil && m == nil {
			a.pending = 0
			break
		}
		if err == nil {
			err = cmp.Or(a.send(m), ctx.Err())
		}
		if err != nil {
			return err
		}
		next.Seq = a.last + 1
	}
	a.end("404 Message Not Found")
	return nil
}

// sendLast sends the last message of each subject, unless it is below an offset.
func (s Stream) sendLast(ctx context.Context, a *answer, from uint64) error {
	if err := s.Log.Confirm(ctx); err != nil { // as in Find
		return err
	}
	all, end, err := s.lastOfEach(a.request)
	if err != nil {
		return err
	}
	if len(all) > maxSubjects {
		a.end("413 Too Many Results")
		return nil
	}
	all = slices.DeleteFunc(all, func(offset uint64) bool { return offset < from })
	a.pending = uint64(len(all))
	for ; len(all) > 0 && !a.full(); all = all[1:] {
		// The log still has a message that a newer one has just replaced.
		m, found, err := s.copyAt(ctx, all[0], func(*streamrules.Record) bool { return true })
		if err == nil && !found { // leaving it out would say that its subject has no message
			err = errRemoved
		}
		if err == nil {
			err = cmp.Or(a.send(m), ctx.Err())
		}
		if err != nil {
			return err
		}
	}
	a.end("404 No Results", "Nats-UpTo-Sequence: "+strconv.FormatUint(end, 10))
	return nil
}

var errRemoved = jsapi.Refuse(503, 10008, "a message was removed during the request: try again")

// lastOfEach returns the offsets for a request with LastOf, in order, and where the stream ends for it.
func (s Stream) lastOfEach(r *jsapi.DirectRequest) (all []uint64, end uint64, err error) {
	end = r.UpTo
	if !r.UpToTime.IsZero() {
		if end, err = s.offsetAt(r.UpToTime); err != nil || end == 0 {
			return nil, 0, err
		}
	}
	last := make(map[string]uint64)
	want := subjectindex.NewSelection(r.LastOf...)
	var lost subjectindex.Loss
	err = s.Rules.Look(func(x *subjectindex.Index) {
		end = cmp.Or(end, x.Next)
		hasLater := false // a subject has a message at or after end, so its last one before end has to be searched
		x.Each(want, func(one *subjectindex.Subject) {
			if one.Last >= end {
				hasLater = true
			} else if len(last) <= maxSubjects {
				last[one.Name] = one.Last
			}
		})
		for at := uint64(0); hasLater && len(last) <= maxSubjects; at++ {
			var found bool
			at, found = x.Find(at, want)
			if !found || at >= end {
				break
			}
			last[x.Names[x.At(at)].Name] = at
		}
		lost = x.LostIn(0, end)
	})
	return slices.Sorted(maps.Values(last)), end, cmp.Or(err, jsapi.AmongLost(lost))
}
