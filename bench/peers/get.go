package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"

	"github.com/nats-io/nats.go"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file has the clients for the "get by key" case. They implement bench.Publisher only to reuse the load generator
// of bench.Publish: their PublishAsync publishes nothing, but requests the newest record of a key. The key is the
// subject of the message, and the answer counts as the ack.

// keyed fills the stream for that case: it is a Tidewire client that uses each record's subject as its key.
type keyed struct{ *client.Client }

func (k keyed) PublishAsync(ctx context.Context, m client.Message, done func(client.Ack, error)) error {
	m.Key = []byte(m.Subject)
	return k.Client.PublishAsync(ctx, m, done)
}

// getter sends FETCH frames on one connection to a Tidewire node. Each request takes a slot until it is answered.
//
// The getter buffers the frames, and writes them only when it runs out of slots. It therefore has one slot fewer than
// the load generator's limit of calls in flight. Otherwise the generator would stop at its limit, and wait for answers
// to frames that are still in the buffer.
type getter struct {
	conn    net.Conn
	stream  uint64
	out     []byte      // frames to write
	free    chan uint32 // numbers of free slots; a request's correlation number is that of its slot + 1
	running sync.WaitGroup

	mu    sync.Mutex
	slots []getSlot
}

type getSlot struct {
	key  string
	done func(client.Ack, error) // nil if the slot is free
}

func newGetter(ctx context.Context, address string, inFlight int) (*getter, error) {
	c, err := client.Connect(ctx, address)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	st, err := c.Stream(ctx, streamName)
	if err != nil {
		return nil, err
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	g := &getter{conn: conn, stream: st.ID, free: make(chan uint32, inFlight-1), slots: make([]getSlot, inFlight-1)}
	for i := range g.slots {
		g.free <- uint32(i)
	}
	hello := wire.Hello{
		MinVersion: wire.Version,
		MaxVersion: wire.Version,
		Role:       wire.RoleClient,
		Features:   wire.FeatureLatest,
		FrameLimit: wire.DefaultFrameLimit,
		Client:     "bench",
	}
	g.out = hello.AppendTo([]byte(wire.Magic), 0)
	g.running.Go(g.read)
	return g, g.write()
}

func (g *getter) write() error {
	_, err := g.conn.Write(g.out)
	g.out = g.out[:0]
	return err
}

// read reads answers until the connection ends. Then all calls in flight fail.
func (g *getter) read() {
	var in []byte
	buf := make([]byte, 256<<10)
	for {
		n, err := g.conn.Read(buf)
		in = append(in, buf[:n]...)
		at := 0
		for err == nil {
			f, size, decodeErr := wire.Decode(in[at:], wire.DefaultFrameLimit)
			if errors.Is(decodeErr, wire.ErrShort) {
				break
			}
			if decodeErr != nil {
				err = decodeErr
				break
			}
			at += size
			err = g.handleAnswer(f)
		}
		in = in[:copy(in, in[at:])]
		if err != nil {
			for i := range g.slots {
				g.finish(uint32(i), err)
			}
			return
		}
	}
}

// handleAnswer completes the call that f answers. It returns an error if f is an ERROR frame.
func (g *getter) handleAnswer(f wire.Frame) error {
	switch {
	case f.Op == wire.OpError:
		var e wire.Error
		return errors.Join(e.Decode(f.Body), &e)
	case f.Op != wire.OpRecords || f.Corr == 0 || int(f.Corr) > len(g.slots):
		return nil // WELCOME, or a topology update
	}
	i := f.Corr - 1
	g.mu.Lock()
	key := g.slots[i].key
	g.mu.Unlock()
	g.finish(i, checkKey(f.Body, key))
	return nil
}

// finish frees a slot and calls its callback, if it is in use.
func (g *getter) finish(i uint32, err error) {
	g.mu.Lock()
	done := g.slots[i].done
	g.slots[i].done = nil
	g.mu.Unlock()
	if done != nil {
		g.free <- i
		done(client.Ack{}, err)
	}
}

// checkKey returns an error unless the body of a RECORDS frame has an intact record with this key.
func checkKey(body []byte, key string) error {
	var h wire.RecordsHeader
	runs, err := h.Decode(body) // a run is a sequence of batches with its first offset
	if err != nil {
		return err
	}
	if len(runs) == 0 {
		return fmt.Errorf("the key %s has no record", key)
	}
	run, _, err := wire.NextRun(runs)
	if err != nil {
		return err
	}
	b, _, err := wire.NextBatch(run.Batches)
	if err != nil {
		return err
	}
	if err := b.Verify(); err != nil {
		return err
	}
	raw, err := b.Raw(nil)
	if err == nil && !bytes.Contains(raw, []byte(key)) {
		err = fmt.Errorf("the record of another key arrived instead of that of %s", key)
	}
	return err
}

// PublishAsync requests the newest record of the key m.Subject, and calls done when it has arrived.
func (g *getter) PublishAsync(ctx context.Context, m client.Message, done func(client.Ack, error)) error {
	var i uint32
	select {
	case i = <-g.free:
	default:
		if err := g.write(); err != nil {
			return err
		}
		select {
		case i = <-g.free:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	g.mu.Lock()
	g.slots[i] = getSlot{key: m.Subject, done: done}
	g.mu.Unlock()
	q := wire.Fetch{Stream: g.stream, Read: wire.ReadLinearizable, Latest: 1, Key: m.Subject}
	g.out = q.AppendTo(g.out, i+1)
	return nil
}

func (g *getter) Publish(context.Context, client.Message) (client.Ack, error) {
	return client.Ack{}, errors.New("the getter cannot wait for a single answer")
}

// Flush sends the remaining frames. The sender then waits for the answers.
func (g *getter) Flush(context.Context) error { return g.write() }

func (g *getter) Close() error {
	err := g.conn.Close()
	g.running.Wait()
	return err
}

// natsGetter uses direct gets, which any replica of the stream answers without a consumer.
type natsGetter struct{ *natsRaw }

func (g natsGetter) PublishAsync(ctx context.Context, m client.Message, done func(client.Ack, error)) error {
	m.Subject = "$JS.API.DIRECT.GET." + streamName + "." + m.Subject
	m.Value = nil
	return g.natsRaw.PublishAsync(ctx, m, done)
}

// getError returns the error in the answer to a direct get, or nil.
func getError(m *nats.Msg) error {
	if status := m.Header.Get("Status"); status != "" {
		return errors.New("JetStream answers " + status)
	}
	if !strings.HasPrefix(m.Header.Get("Nats-Subject"), subject+".") {
		return fmt.Errorf("JetStream answers %q", m.Data)
	}
	return nil
}
