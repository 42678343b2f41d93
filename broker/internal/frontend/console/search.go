package console

import (
	"bytes"
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/logapi"
	client "github.com/tidewire/tidewire/client/go"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// searchTimeout is how long a search runs before the page shows what it has found, and asks whether to continue.
	searchTimeout = time.Second
	lettersInPage = 50
	keysInPage    = 100
	// maxPermittedFilters is how many filters a search reads for a user. Each one takes a fetch in each step.
	maxPermittedFilters = 32
	// historyBytes is how much of each value the history of a key has.
	historyBytes = 256
)

// searchResult is logapi.Found for the page.
type searchResult struct {
	Hits   []hit             `json:"hits"`
	Next   map[uint32]uint64 `json:"next"`
	Losses []logapi.Loss     `json:"losses,omitempty"`
	// Permitted has the filters that were searched, if the user may read only a part of what the search names.
	Permitted []string `json:"permitted,omitempty"`
}

// GetRecords lets calls.Call.ChargeAnswer treat the hits like the records of any other answer.
func (f *searchResult) GetRecords() []*logv1.Record {
	all := make([]*logv1.Record, len(f.Hits))
	for i, h := range f.Hits {
		all[i] = h.Record.Message.(*logv1.Record)
	}
	return all
}

// hit is a logapi.Hit for the page.
type hit struct {
	Record     message `json:"record"`
	ValueBytes int     `json:"valueBytes"`
	ValueStart int     `json:"valueStart"`
	KeyBytes   int     `json:"keyBytes"`
}

// browse searches the records that the user may read.
func (c *Console) browse(ctx context.Context, q *logapi.Search) (*searchResult, error) {
	permitted := c.readableFilters(calls.Caller(ctx), q.Stream, q.Filter)
	q.Parts = permitted[:min(len(permitted), maxPermittedFilters)]
	return c.search(ctx, q)
}

// search runs a search with the console's time limit, and converts its result for the page.
func (c *Console) search(ctx context.Context, q *logapi.Search) (*searchResult, error) {
	q.SearchTime = searchTimeout
	q.PastLosses = !q.Whole && !q.Newest // after a loss, an older value could pass for the newest of its key
	got, err := c.log.Search(ctx, q)
	if err != nil {
		return nil, err
	}
	out := &searchResult{Hits: make([]hit, len(got.Hits)), Next: got.Next, Losses: got.Losses, Permitted: q.Parts}
	for i, h := range got.Hits {
		out.Hits[i] = hit{
			Record:     message{h.Record},
			ValueBytes: h.ValueBytes,
			ValueStart: h.ValueStart,
			KeyBytes:   h.KeyBytes,
		}
	}
	return out, nil
}

// lettersRequest asks for a page of the dead letters of a queue, the newest first.
type lettersRequest struct {
	Queue   string            `json:"queue"`
	Subject string            `json:"subject"` // of its dead letters, which other queues may use too
	At      map[uint32]uint64 `json:"at"`      // searchResult.Next of the previous page
}

// originHeaders say where a dead letter comes from, and why.
var originHeaders = []string{
	"Tidewire-Stream",
	"Tidewire-Partition",
	"Tidewire-Offset",
	"Tidewire-Subject",
	"Tidewire-Deliveries",
	"Tidewire-Reason",
}

// listDeadLetters returns a page of a queue's dead letters, including those that were redriven. If a letter is stored
// in two parts, it lists the first.
func (c *Console) listDeadLetters(ctx context.Context, r *lettersRequest) (*searchResult, error) {
	return c.search(ctx, &logapi.Search{
		Filter:   r.Subject,
		Backward: true,
		At:       r.At,
		Limit:    lettersInPage,
		Headers:  originHeaders,
		Wants: func(letter *client.Record) bool {
			queue, _ := letter.Header("Tidewire-Consumer")
			part, _ := letter.Header("Tidewire-Part")
			return string(queue) == r.Queue && string(part) != "2/2"
		},
	})
}

// keysRequest asks for a page of the keys of a KV bucket, in the order of their last change.
type keysRequest struct {
	Store     string            `json:"store"`
	Prefix    []byte            `json:"prefix"`
	Deleted   bool              `json:"deleted"`   // also the deleted keys that the store still knows
	Partition *uint32           `json:"partition"` // nil: all
	At        map[uint32]uint64 `json:"at"`        // searchResult.Next of the previous page
}

// listKeys returns the newest record of each key. A deletion has no value, and the header wire.DeletedHeader.
func (c *Console) listKeys(ctx context.Context, r *keysRequest) (*searchResult, error) {
	return c.search(ctx, &logapi.Search{
		Stream:    r.Store,
		Filter:    r.Store,
		Partition: r.Partition,
		Newest:    true,
		At:        r.At,
		Limit:     keysInPage,
		Headers:   []string{wire.DeletedHeader},
		Wants: func(newest *client.Record) bool {
			_, marked := newest.Header(wire.DeletedHeader)
			alive := !marked || len(newest.Value) > 0
			return len(newest.Key) > 0 && bytes.HasPrefix(newest.Key, r.Prefix) && (r.Deleted || alive)
		},
	})
}

// keyValueResult is the current value of a key. Its entry has the first logapi.PieceBytes.
type keyValueResult struct {
	Entry      *message `json:"entry,omitempty"`
	ValueBytes int      `json:"valueBytes"`
}

// GetEntry is for calls.Call.ChargeAnswer, like searchResult.GetRecords.
func (v *keyValueResult) GetEntry() *logv1.Entry {
	if v.Entry == nil {
		return nil
	}
	return v.Entry.Message.(*logv1.Entry)
}

// keyValue returns the current value of a key, cut to logapi.PieceBytes.
func (c *Console) keyValue(ctx context.Context, r *logv1.GetValueRequest) (*keyValueResult, error) {
	got, err := c.log.GetValue(ctx, r)
	e := got.GetEntry()
	if err != nil || e == nil {
		return new(keyValueResult), err
	}
	size := len(e.Value)
	e.Value = e.Value[:min(size, logapi.PieceBytes)]
	return &keyValueResult{Entry: &message{e}, ValueBytes: size}, nil
}

// revision is one entry in the history of a key.
type revision struct {
	Revision   uint64    `json:"revision,string"`
	Time       time.Time `json:"time"`
	Deleted    bool      `json:"deleted"`
	Value      []byte    `json:"value"` // the first historyBytes
	ValueBytes int       `json:"valueBytes"`
}

// revisions collects the responses of GetHistory, which calls only Context and Send.
type revisions struct {
	grpc.ServerStream
	ctx context.Context
	all []revision
}

func (h *revisions) Context() context.Context { return h.ctx }

func (h *revisions) Send(r *logv1.GetHistoryResponse) error {
	e := r.Entry
	h.all = append(h.all, revision{
		Revision:   e.Revision,
		Time:       e.Time.AsTime(),
		Deleted:    e.Deleted,
		Value:      append([]byte{}, e.Value[:min(len(e.Value), historyBytes)]...),
		ValueBytes: len(e.Value),
	})
	return nil
}

// keyHistory returns the revisions of a key.
func (c *Console) keyHistory(ctx context.Context, r *logv1.GetHistoryRequest) ([]revision, error) {
	h := &revisions{ctx: ctx, all: []revision{}}
	err := c.log.GetHistory(r, h)
	return h.all, err
}
