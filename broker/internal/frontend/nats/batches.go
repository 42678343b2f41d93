package nats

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

// The node keeps the messages of an atomic batch in memory until the commit, so a stream gets all of them or none.
//
// Each message of a batch has the headers Nats-Batch-Id and Nats-Batch-Sequence, from 1 on. The last one has
// Nats-Batch-Commit too: with the value "1" it belongs to the batch, and with "eob" it only ends it.

const (
	batchIDHeader       = "Nats-Batch-Id"
	batchSequenceHeader = "Nats-Batch-Sequence"
	batchCommitHeader   = protocol.BatchCommit
)

const (
	// maxBatchMessages is how many messages a batch has at most.
	maxBatchMessages = 1000
	// maxOpenBatches is how many batches of one connection may wait for their commit.
	maxOpenBatches = 50
	// maxBatchIDBytes is how many bytes the id of a batch has at most.
	maxBatchIDBytes = 64
	// batchTimeout is how long a batch waits for its next message.
	batchTimeout = 10 * time.Second
	// batchMessageBytes and batchHeaderBytes are about how much memory a message and a header need beside their bytes.
	batchMessageBytes, batchHeaderBytes = 384, 48
)

var (
	// errBatchDuplicate refuses a batch with an id that is stored already, or that two of its messages have.
	errBatchDuplicate = jsapi.Refuse(400, 10201, "atomic publish batch contains duplicate message id")
	// errBatchBytes refuses a batch that one entry of the log cannot hold.
	errBatchBytes = jsapi.Refuse(400, 10199, "atomic publish batch is too large: Tidewire stores at most 1 MiB at once")

	errBatchIncomplete = jsapi.Refuse(400, 10176, "atomic publish batch is incomplete")
	errBatchTooLong    = jsapi.Refuse(400, 10199, "atomic publish batch is too large: %d", maxBatchMessages)
	errBatchSequence   = jsapi.Refuse(400, 10164, "wrong last sequence")
)

// batchCollector has the open batches of one connection. Its methods are safe for concurrent use.
type batchCollector struct {
	// memory is charged for the bytes of the messages.
	memory *memory.Account
	// dropped is called for each batch that ends without a commit.
	dropped func(*atomicBatch)

	mu   sync.Mutex
	open map[batchKey]*atomicBatch
}

type batchKey struct {
	stream uint64
	id     string
}

// atomicBatch has copies of the messages of one batch.
type atomicBatch struct {
	id       string
	messages []client.Message
	expected []jsapi.Expectations // of the messages that expect something
	held     int64                // bytes in batchCollector.memory; after the commit, the caller gives them back

	charged, chargedBytes int // messages and bytes charged to the client's quotas before the commit

	bytes       int             // of all its messages
	subjects    map[string]bool // of its messages
	ids         map[string]bool // the Nats-Msg-Id of each message that has one
	refusal     error           // why the commit will fail
	lastMessage time.Time
}

// inBatch reports whether a message with these headers belongs to a batch.
func inBatch(headers []client.Header) bool {
	id, _ := protocol.HeaderOf(headers, batchIDHeader)
	return id != ""
}

// add copies a message into its batch. It returns the batch if the message commits it, and nil if more are to come.
// refusal is the error with which the stream would refuse the message on its own. Publishers seldom wait for an answer
// before the commit, so the commit gets that error. chargedBytes is what the client's quotas were charged for the
// message, which is refunded if the batch is dropped.
//
// After an error, the batch is forgotten. Errors: *jsapi.Error; *memory.FullError; refusal.
func (c *batchCollector) add(stream uint64, m client.Message, chargedBytes int, e jsapi.Expectations, refusal error,
	now time.Time) (*atomicBatch, error) {
	id, _ := protocol.HeaderOf(m.Headers, batchIDHeader)
	number, _ := protocol.HeaderOf(m.Headers, batchSequenceHeader)
	commit, commits := protocol.HeaderOf(m.Headers, batchCommitHeader)
	sequence, err := strconv.ParseUint(number, 10, 64)
	switch {
	case len(id) > maxBatchIDBytes:
		return nil, jsapi.Refuse(400, 10179, "atomic publish batch ID is invalid")
	case err != nil:
		return nil, jsapi.Refuse(400, 10175, "atomic publish sequence is missing")
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	k := batchKey{stream: stream, id: id}
	b := c.open[k]
	// The batch leaves the map now, so that no path that commits or fails has to remove it. It is put back at the end.
	delete(c.open, k)
	if b == nil {
		b = &atomicBatch{id: id, subjects: make(map[string]bool), ids: make(map[string]bool)}
	}
	count := sequence // how many messages the batch has with this one
	if commit == "eob" && count > 0 {
		count--
	}
	switch {
	case commits && commit != "1" && commit != "eob":
		err = jsapi.Refuse(400, 10200, "atomic publish batch commit is invalid")
	case count > maxBatchMessages:
		err = errBatchTooLong
	case sequence != uint64(len(b.messages)+1) || count == 0:
		// A message is missing, the batch has timed out, or "eob" ends a batch without messages.
		err = errBatchIncomplete
	case len(c.open) >= maxOpenBatches:
		// This batch is out of the map, so only the others count.
		err = jsapi.Refuse(429, 10210, "atomic publish too many inflight")
	case commit == "eob": // this message is not stored, so the one before it becomes the commit
		last := &b.messages[len(b.messages)-1]
		last.Headers = append(last.Headers, client.Header{Name: batchCommitHeader, Value: []byte("1")})
	default:
		err = b.add(c.memory, m, e, refusal)
	}
	if err == nil && commits {
		err = b.refusal
	}
	if err != nil {
		c.drop(b)
		return nil, err
	}
	if commits {
		return b, nil
	}
	if c.open == nil {
		c.open = make(map[batchKey]*atomicBatch)
	}
	c.open[k] = b
	b.lastMessage = now
	b.charged++
	b.chargedBytes += chargedBytes
	return nil, nil
}

func (c *batchCollector) drop(b *atomicBatch) {
	c.memory.Add(-b.held)
	c.dropped(b)
}

// add appends a copy of a message. If the commit will fail, it only counts the message.
func (b *atomicBatch) add(account *memory.Account, m client.Message, e jsapi.Expectations, refusal error) error {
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
		// The commit will fail, so the contents are not needed. An empty message keeps the sequence check in step.
		m = client.Message{}
		e = jsapi.Expectations{}
		size = 0
	}
	held := int64(batchMessageBytes + 2*size + batchHeaderBytes*len(m.Headers)) // the native client makes another copy
	if err := account.Take(held); err != nil {
		return err
	}
	b.held += held
	m.Value = bytes.Clone(m.Value)
	m.Headers = slices.Clone(m.Headers)
	for i := range m.Headers {
		m.Headers[i].Value = bytes.Clone(m.Headers[i].Value)
	}
	b.messages = append(b.messages, m)
	b.subjects[m.Subject] = true
	if m.ID != "" {
		b.ids[m.ID] = true
	}
	if e.Last != nil || e.SubjectLast != nil {
		b.expected = append(b.expected, e)
	}
	return nil
}

// check returns an error if a message cannot follow those that the batch has. All expectations are about
// the stream before the batch.
func (b *atomicBatch) check(m *client.Message, e jsapi.Expectations) error {
	rollup, _ := protocol.HeaderOf(m.Headers, streamrules.RollupHeader)
	switch first := len(b.messages) == 0; {
	case b.bytes > wire.MaxBatch:
		return errBatchBytes
	case e.LastID != nil:
		return jsapi.Refuse(400, 10177, "atomic publish unsupported header used: %s", protocol.ExpectedLastID)
	case b.ids[m.ID]:
		return errBatchDuplicate
	case e.Last != nil && !first, e.SubjectLast != nil && b.subjects[e.Subject]:
		// The expectation is about the stream before the batch, and an earlier message of the batch would make it
		// false.
		return errBatchSequence
	case rollup == "all" && !first, rollup == "sub" && b.subjects[m.Subject]:
		return jsapi.Refuse(500, 10111, "batch rollup %s invalid", rollup)
	}
	return nil
}

// dropIdle drops the batches whose last message came at the given time or earlier.
func (c *batchCollector) dropIdle(before time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for k, b := range c.open {
		if !b.lastMessage.After(before) {
			delete(c.open, k)
			c.drop(b)
		}
	}
}

// outcome returns what the publisher learns of a batch: the offset of its last message, or why it is not stored. ack
// and err are the result of client.PublishAll.
func (b *atomicBatch) outcome(ack client.Ack, err error) (client.Ack, error) {
	switch {
	case errors.Is(err, client.ErrTooLarge):
		return client.Ack{}, errBatchBytes
	case ack.Duplicate:
		return client.Ack{}, errBatchDuplicate
	}
	ack.Offset += uint64(len(b.messages) - 1)
	return ack, err
}

// appendAck appends the fields that the answer to a commit has in addition.
func (b *atomicBatch) appendAck(to []byte) []byte {
	id, _ := json.Marshal(b.id)
	return fmt.Appendf(to, `,"batch":%s,"count":%d`, id, len(b.messages))
}
