// Package batches collects the messages of atomic batches until their commit. It stores nothing: a stream gets a whole batch, or none of it.
//
// Each message of a batch has the headers Nats-Batch-Id and Nats-Batch-Sequence, from 1 on. The last one has Nats-Batch-Commit too: with the
// value "1" it belongs to the batch, and with "eob" it only ends it.
package batches

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	idHeader       = "Nats-Batch-Id"
	sequenceHeader = "Nats-Batch-Sequence"
	commitHeader   = protocol.BatchCommit
)

const (
	// mostMessages is how many messages a batch has at most.
	mostMessages = 1000
	// mostOpen is how many batches of one connection may wait for their commit.
	mostOpen = 50
	// longestID is how many bytes the id of a batch has at most.
	longestID = 64
	// Patience is how long a batch waits for its next message.
	Patience = 10 * time.Second
	// messageBytes and headerBytes are about how much memory a message and a header need beside their bytes.
	messageBytes, headerBytes = 384, 48
)

var (
	// ErrDuplicate refuses a batch with an id that is stored already, or that two of its messages have.
	ErrDuplicate = jsapi.Refuse(400, 10201, "atomic publish batch contains duplicate message id")
	// ErrBytes refuses a batch that one entry of the log cannot hold.
	ErrBytes = jsapi.Refuse(400, 10199, "atomic publish batch is too large: Tidewire stores at most 1 MiB at once")

	errIncomplete = jsapi.Refuse(400, 10176, "atomic publish batch is incomplete")
	errTooLong    = jsapi.Refuse(400, 10199, "atomic publish batch is too large: %d", mostMessages)
	errPlace      = jsapi.Refuse(400, 10164, "wrong last sequence")
)

// Collector has the open batches of one connection. Its methods are safe for concurrent use.
type Collector struct {
	// Memory counts the messages.
	Memory *memory.Account
	// Dropped is called for each batch that ends without a commit.
	Dropped func(*Batch)

	mu   sync.Mutex
	open map[key]*Batch
}

type key struct {
	stream uint64
	id     string
}

// Batch has the messages of one batch, with bytes of their own.
type Batch struct {
	ID       string
	Messages []client.Message
	Expected []jsapi.Expectations // of the messages that expect something
	Held     int64                // bytes in Collector.Memory; after the commit, the caller gives them back

	Charged, ChargedBytes int // what the client has paid for the messages before the commit

	bytes    int
	subjects map[string]bool
	ids      map[string]bool
	refusal  error // why the commit will fail
	heard    time.Time
}

// Has reports whether a message with these headers belongs to a batch.
func Has(headers []client.Header) bool {
	id, _ := protocol.HeaderOf(headers, idHeader)
	return id != ""
}

// Add takes a message for a stream, and copies it. It returns the batch if the message commits it, and nil if more are to come. refusal says why
// the stream would refuse the message by itself. Publishers seldom wait for an answer before the commit, so the commit gets that error.
//
// After an error, the batch is forgotten. Errors: *jsapi.Error; *memory.FullError; refusal.
func (c *Collector) Add(stream uint64, m client.Message, chargedBytes int, e jsapi.Expectations, refusal error, now time.Time) (*Batch, error) {
	id, _ := protocol.HeaderOf(m.Headers, idHeader)
	number, _ := protocol.HeaderOf(m.Headers, sequenceHeader)
	commit, commits := protocol.HeaderOf(m.Headers, commitHeader)
	sequence, err := strconv.ParseUint(number, 10, 64)
	switch {
	case len(id) > longestID:
		return nil, jsapi.Refuse(400, 10179, "atomic publish batch ID is invalid")
	case err != nil:
		return nil, jsapi.Refuse(400, 10175, "atomic publish sequence is missing")
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	k := key{stream, id}
	b := c.open[k]
	delete(c.open, k)
	if b == nil {
		b = &Batch{ID: id, subjects: make(map[string]bool), ids: make(map[string]bool)}
	}
	count := sequence
	if commit == "eob" && count > 0 {
		count--
	}
	switch {
	case commits && commit != "1" && commit != "eob":
		err = jsapi.Refuse(400, 10200, "atomic publish batch commit is invalid")
	case count > mostMessages:
		err = errTooLong
	case sequence != uint64(len(b.Messages)+1) || count == 0:
		err = errIncomplete
	case len(c.open) >= mostOpen:
		err = jsapi.Refuse(429, 10210, "atomic publish too many inflight")
	case commit == "eob":
		last := &b.Messages[len(b.Messages)-1]
		last.Headers = append(last.Headers, client.Header{Name: commitHeader, Value: []byte("1")})
	default:
		err = b.add(c.Memory, m, e, refusal)
	}
	if err == nil && commits {
		err = b.refusal
	}
	switch {
	case err != nil:
		c.drop(b)
		return nil, err
	case commits:
		return b, nil
	case c.open == nil:
		c.open = make(map[key]*Batch)
	}
	c.open[k] = b
	b.heard = now
	b.Charged, b.ChargedBytes = b.Charged+1, b.ChargedBytes+chargedBytes
	return nil, nil
}

func (c *Collector) drop(b *Batch) {
	c.Memory.Add(-b.Held)
	c.Dropped(b)
}

// add appends a copy of a message. If the commit will fail, it only counts the message.
func (b *Batch) add(budgets *memory.Account, m client.Message, e jsapi.Expectations, refusal error) error {
	size := len(m.Subject) + len(m.Value)
	for _, h := range m.Headers {
		size += len(h.Name) + len(h.Value)
	}
	b.bytes += size
	if b.refusal == nil {
		b.refusal = refusal
		if refusal == nil {
			b.refusal = b.check(&m, e)
		}
	}
	if b.refusal != nil {
		m = client.Message{}
		e = jsapi.Expectations{}
		size = 0
	}
	held := int64(messageBytes + 2*size + headerBytes*len(m.Headers)) // the native client makes another copy
	if err := budgets.Take(held); err != nil {
		return err
	}
	b.Held += held
	m.Value = bytes.Clone(m.Value)
	m.Headers = slices.Clone(m.Headers)
	for i := range m.Headers {
		m.Headers[i].Value = bytes.Clone(m.Headers[i].Value)
	}
	b.Messages = append(b.Messages, m)
	b.subjects[m.Subject] = true
	b.ids[m.ID] = m.ID != ""
	if e.Last != nil || e.SubjectLast != nil {
		b.Expected = append(b.Expected, e)
	}
	return nil
}

// check returns an error if a message cannot follow those that the batch has. All expectations are about the stream before the batch.
func (b *Batch) check(m *client.Message, e jsapi.Expectations) error {
	rollup, _ := protocol.HeaderOf(m.Headers, streamrules.RollupHeader)
	switch first := len(b.Messages) == 0; {
	case b.bytes > wire.MaxBatch:
		return ErrBytes
	case e.LastID != nil:
		return jsapi.Refuse(400, 10177, "atomic publish unsupported header used: %s", protocol.ExpectedLastID)
	case b.ids[m.ID]:
		return ErrDuplicate
	case e.Last != nil && !first, e.SubjectLast != nil && b.subjects[e.Subject]:
		return errPlace
	case rollup == "all" && !first, rollup == "sub" && b.subjects[m.Subject]:
		return jsapi.Refuse(500, 10111, "batch rollup %s invalid", rollup)
	}
	return nil
}

// Forget drops the batches that have got no message after a time.
func (c *Collector) Forget(before time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for k, b := range c.open {
		if !b.heard.After(before) {
			delete(c.open, k)
			c.drop(b)
		}
	}
}

// Outcome returns what the publisher learns of a batch: the offset of its last message, or why it is not stored. ack and err are the result of
// client.PublishAll.
func (b *Batch) Outcome(ack client.Ack, err error) (client.Ack, error) {
	switch {
	case errors.Is(err, client.ErrTooLarge):
		return client.Ack{}, ErrBytes
	case ack.Duplicate:
		return client.Ack{}, ErrDuplicate
	}
	ack.Offset += uint64(len(b.Messages) - 1)
	return ack, err
}

// AppendAck appends the fields that the answer to a commit has in addition.
func (b *Batch) AppendAck(to []byte) []byte {
	id, _ := json.Marshal(b.ID)
	return fmt.Appendf(to, `,"batch":%s,"count":%d`, id, len(b.Messages))
}
