//go:build sim || faults

package conformance_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"iter"
	"net"
	"testing"
	"time"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/proto/wire"
)

const onlyAdmin = "programs of the native protocol use the admin API for it"

var nativeDoor = &adapter[*native]{
	description: description{
		name: "native",
		requests: func(*testing.T) (all []string) {
			for i := range 256 {
				if op := wire.Op(i); op.Known() {
					all = append(all, op.String())
				}
			}
			return all
		},
		lacks: map[operation]string{restore: onlyAdmin, updateStream: onlyAdmin, purge: onlyAdmin, erase: onlyAdmin, seekConsumer: onlyAdmin,
			removeConsumer: onlyAdmin},
		beside: map[string]string{
			"they concern the connection, and no stream": "HELLO WELCOME AUTH PING PONG GOAWAY RATES HEALTH",
			"only nodes send them":                       "ERROR OK TOPOLOGY OPENED CONTINUE ACK DUPLICATES RECORDS DELIVER SETTLED SETTINGS DISTANCE BACKLOG STORED CLAIMED REMOVALS IMPORTED RAFT",
			"it describes, and returns no record":        "LAG PAUSED POLL",
			"it concerns the progress of an import":      "IMPORT",
		},
	},
	dial: dialNative,
	do: []way[*native]{
		{route{publish, "Publish", "METADATA OPEN ANNOUNCE PUBLISH CLOSE"}, withID(func(n *native, c *cell) ([]string, error) {
			return nil, n.writing(c, func(ctx context.Context) error { _, err := n.Publish(ctx, c.record); return err })
		})},
		{route{put, "Put", "PUBLISH"}, withID(func(n *native, c *cell) ([]string, error) {
			return nil, n.writing(c, func(ctx context.Context) error { _, err := n.KV(c.name).Put(ctx, key, c.record.Value); return err })
		})},
		{route{read, "Subscribe", "SUBSCRIBE CREDIT UNSUBSCRIBE"}, withID(func(n *native, c *cell) ([]string, error) {
			sub, err := n.Subscribe(c.ctx, c.filter(), client.FromFirst())
			if err != nil {
				return nil, err
			}
			defer sub.Close()
			return untilLast(sub.All(c.ctx), func(r client.Record) []byte { return r.Value })
		})},
		{route{get, "Fetch", "FETCH"}, withID(func(n *native, c *cell) ([]string, error) { return n.fetch(c) })},
		{route{newest, "Get", "FETCH"}, withID(func(n *native, c *cell) ([]string, error) {
			entry, err := n.KV(c.name).Get(c.ctx, key)
			if errors.Is(err, client.ErrUnknownKey) {
				return nil, nil
			}
			return values(entry.Value), err
		})},
		{route{newest, "Fetch", "FETCH"}, withID(func(n *native, c *cell) ([]string, error) { return n.fetch(c, client.Linearizable()) })},
		{route{consume, "Consumer", "CONSUME CONSUMED OWNERSHIP"}, withID(func(n *native, c *cell) ([]string, error) {
			consumer, err := n.Consumer(c.ctx, c.joins(), c.filter())
			if err != nil {
				return nil, err
			}
			defer consumer.Close()
			return untilLast(consumer.All(c.ctx), func(r client.Record) []byte { return r.Value })
		})},
		{route{consume, "Queue", "CONSUME CONSUMED"}, withID(func(n *native, c *cell) ([]string, error) {
			queue, err := n.Queue(c.ctx, c.joins(), c.filter())
			if err != nil {
				return nil, err
			}
			defer queue.Close()
			return untilLast(queue.All(c.ctx), func(d client.Delivery) []byte { d.Ack(); return d.Value })
		})},
		{route{createStream, "CreateStream", "STREAM_CREATE"}, withID(func(n *native, c *cell) ([]string, error) {
			return nil, n.writing(c, func(ctx context.Context) error {
				_, err := n.CreateStream(ctx, client.StreamConfig{Name: c.other()})
				return err
			})
		})},
		{route{deleteStream, "DeleteStream", "STREAM_DELETE"}, withID(func(n *native, c *cell) ([]string, error) {
			return nil, n.DeleteStream(c.ctx, c.name, false)
		})},
		{route{deleteStream, "DeleteStream with purge", "STREAM_DELETE"}, withID(func(n *native, c *cell) ([]string, error) {
			return nil, n.DeleteStream(c.ctx, c.name, true)
		})},
	},
}

// native is the Go client.
type native struct{ *client.Client }

func dialNative(u *user) *native {
	options := []client.Option{client.WithCloseTimeout(time.Millisecond), client.WithDialTimeout(Patience)}
	if u.token != "" {
		options = append(options, client.WithToken(u.token), client.WithTLS(u.tls(creds.ProtocolClient)))
	} else if u.certs != "" {
		options = append(options, client.WithCertificates(u.certs))
	}
	if u.pinned {
		options = append(options, client.WithDialer(func(ctx context.Context, address string) (net.Conn, error) {
			if address != u.node.Address && address != u.node.Addr().String() {
				return nil, errors.New("the client reaches only one node")
			}
			return new(net.Dialer).DialContext(ctx, "tcp", u.node.Addr().String())
		}))
	}
	c, err := client.Connect(u.t.Context(), u.node.Addr().String(), options...)
	if err != nil {
		u.t.Fatal(err)
	}
	u.t.Cleanup(func() { _ = c.Close() })
	return &native{c}
}

// withID adds the id of an error to its text.
func withID(do func(*native, *cell) ([]string, error)) func(*native, *cell) ([]string, error) {
	return func(n *native, c *cell) ([]string, error) {
		got, err := do(n, c)
		if e, ok := errors.AsType[*client.Error](err); ok {
			err = fmt.Errorf("%w (%s)", err, idOf(e.Code))
		}
		return got, err
	}
}

// writing calls f. The client waits for a node that has no room, and gives the node's reason when the context ends. So if the disk is full, f
// gets longer and longer contexts, until one ends with a reason.
func (n *native) writing(c *cell, f func(context.Context) error) error {
	for wait := 200 * time.Millisecond; c.site.full.Load() && wait < Patience; wait *= 2 {
		ctx, cancel := context.WithTimeout(c.ctx, wait)
		err := f(ctx)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) || saysFull(err) {
			return err
		}
		*n = *dialNative(c.user) // the next record would wait behind this one
	}
	return f(c.ctx)
}

func (n *native) fetch(c *cell, options ...client.FetchOption) ([]string, error) {
	got, err := n.Fetch(c.ctx, c.name, c.partition, append(options, client.FromOffset(c.offset))...)
	switch {
	case errors.Is(err, client.ErrOffsetRange):
		return nil, nil
	case err != nil || len(got.Records) == 0 || got.Records[0].Offset != c.offset:
		return nil, err
	}
	return values(got.Records[0].Value), nil
}

// untilLast reads up to the last record of a cell's stream, or up to an error.
func untilLast[R any](all iter.Seq2[R, error], valueOf func(R) []byte) (got []string, err error) {
	for r, err := range all {
		if err != nil {
			return got, err
		}
		if got = append(got, values(valueOf(r))...); ended(got) {
			break
		}
	}
	return got, nil
}

// The Go client finds the stream of a subject, and tries again after some refusals. Another client of the native protocol may do neither.
var framesDoor = &adapter[*WireClient]{
	description: description{
		name:     "frames",
		requests: func(*testing.T) []string { return []string{"OPEN", "PUBLISH"} },
		lacks: func() map[operation]string {
			all := make(map[operation]string)
			for _, op := range operations {
				all[op] = "the Go client shows what the node answers"
			}
			delete(all, publish)
			return all
		}(),
	},
	dial: func(u *user) *WireClient {
		if u.certs == "" {
			return Connect(u.t, u.node)
		}
		p := greet(u)
		p.Recv(wire.OpWelcome)
		return p
	},
	do: []way[*WireClient]{{route{publish, "PUBLISH", "OPEN PUBLISH"}, func(p *WireClient, c *cell) ([]string, error) {
		defer context.AfterFunc(c.ctx, func() { _ = p.Conn.Close() })()
		corr := p.Next()
		open := (&wire.Open{Stream: c.stream.ID, MapVersion: c.stream.MapVersion}).AppendTo(nil, corr)
		for _, frame := range [][]byte{open, wire.AppendPublish(nil, corr, batchOf(c.t, c.record))} {
			if _, err := p.Conn.Write(frame); err != nil {
				return nil, err
			}
			f, err := p.Read()
			if err != nil {
				return nil, err
			}
			if e := new(wire.Error); f.Op == wire.OpError && e.Decode(f.Body) == nil {
				return nil, fmt.Errorf("%w (%s)", e, idOf(e.Code))
			}
		}
		return nil, nil
	}}},
}

// greet sends HELLO over TLS.
func greet(u *user) *WireClient {
	p, hello := Dial(u.t, u.node), Hello()
	p.Conn = tls.Client(p.Conn, u.tls(creds.ProtocolClient))
	if own, err := creds.ParseToken(u.token); err == nil {
		hello.Mechanism, hello.Credentials = wire.MechanismToken, []byte(own.Credentials())
	} else if u.token != "" {
		hello.Mechanism, hello.Credentials = wire.MechanismJWT, []byte(u.token)
	}
	p.Send(hello.AppendTo([]byte(wire.Magic), 0))
	return p
}

func batchOf(t *testing.T, m client.Message) []byte {
	var headers []wire.Header
	for _, h := range m.Headers {
		headers = append(headers, wire.Header{Name: []byte(h.Name), Value: h.Value})
	}
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	b.AllowLarge()
	if err := b.Append(m.Subject, m.Key, m.Value, headers, time.Now().UnixMilli()); err != nil {
		t.Fatal(err)
	}
	return b.Finish(0, false)
}
