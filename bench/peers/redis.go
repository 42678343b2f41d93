package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"strconv"
	"sync"

	"github.com/tidewire/tidewire/bench"
	client "github.com/tidewire/tidewire/client/go"
)

// redisStreams is redis-server with one stream and an append-only file.
type redisStreams struct {
	name string
	sync string // appendfsync: "always" or "everysec"
}

func (r *redisStreams) Name() string { return r.name }

func (r *redisStreams) Fsync() string {
	if r.sync == "always" {
		return "before every ack"
	}
	return "every second"
}

func (r *redisStreams) Command(nodes []node, i int) (*exec.Cmd, error) {
	server, err := tool("redis-server")
	if err != nil {
		return nil, err
	}
	host, port, err := splitAddress(nodes[i].address)
	if err != nil {
		return nil, err
	}
	return exec.Command(server, "--bind", host, "--port", strconv.Itoa(port), "--dir", nodes[i].dir,
		"--save", "", "--appendonly", "yes",
		"--appendfsync", r.sync, "--auto-aof-rewrite-percentage", "0", "--daemonize", "no"), nil
}

func (r *redisStreams) Ready(ctx context.Context, address string) error {
	c, err := dialRedis(ctx, address)
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err := c.conn.Write([]byte("*1\r\n$4\r\nPING\r\n")); err != nil {
		return err
	}
	line, err := c.in.ReadString('\n')
	if err == nil && line != "+PONG\r\n" {
		err = fmt.Errorf("unexpected answer of Redis: %q", line)
	}
	return err
}

func (r *redisStreams) Prepare(context.Context, string, Spec) error { return nil } // the first XADD creates the stream

// Publisher returns one of two clients. "multi" sends up to a batch in one transaction, which Redis writes and syncs at
// once. The other pipelines single commands: Redis syncs once for what it has read from a connection at a time, about
// 16 KiB. With one call in flight, the calling goroutine itself writes and reads.
func (r *redisStreams) Publisher(ctx context.Context, address string, spec Spec) (bench.Publisher, error) {
	c, err := dialRedis(ctx, address)
	if err != nil {
		return nil, err
	}
	if spec.InFlight == 1 {
		return c, nil
	}
	if spec.Client == "multi" {
		c.batch = spec.Batch
	}
	c.start(spec.InFlight)
	return c, nil
}

func (r *redisStreams) Replay(context.Context, string, Spec) (*bench.Result, error) {
	return nil, errors.New("a replay of Redis reads its memory, not a log: it is not measured")
}

func (r *redisStreams) Read(context.Context, string, Spec, func(int)) error {
	return errors.New("a replay of Redis reads its memory, not a log: it is not measured")
}

func (r *redisStreams) Route(context.Context, string, Spec) (*bench.Route, error) {
	return nil, errors.New("the round trip through Redis is not measured")
}

// redisConn pipelines XADD commands. One goroutine writes all commands that have arrived since its last write, in one
// call. Another reads the answers, which come in the same order.
type redisConn struct {
	conn  net.Conn
	in    *bufio.Reader
	batch int // most commands in a transaction; 0: no transactions

	mu       sync.Mutex
	out      []byte
	open     int // commands in the unfinished transaction at the end of out
	spare    []byte
	waiting  chan func(client.Ack, error) // in the order of the commands
	inFlight sync.WaitGroup
	wake     chan struct{}
	closed   chan struct{}
	running  sync.WaitGroup
}

func dialRedis(ctx context.Context, address string) (*redisConn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	return newRedisConn(conn), nil
}

func newRedisConn(conn net.Conn) *redisConn {
	return &redisConn{
		conn:   conn,
		in:     bufio.NewReaderSize(conn, 64<<10),
		wake:   make(chan struct{}, 1),
		closed: make(chan struct{}),
	}
}

func (c *redisConn) start(inFlight int) {
	c.waiting = make(chan func(client.Ack, error), inFlight)
	c.running.Go(c.write)
	c.running.Go(c.read)
}

func (c *redisConn) write() {
	for {
		select {
		case <-c.wake:
		case <-c.closed:
			return
		}
		c.mu.Lock()
		c.execLocked()
		b := c.out
		c.out, c.spare = c.spare[:0], b
		c.mu.Unlock()
		if _, err := c.conn.Write(b); err != nil {
			_ = c.conn.Close() // the reading goroutine then reports the error
			return
		}
	}
}

func (c *redisConn) read() {
	for {
		var done func(client.Ack, error)
		select {
		case done = <-c.waiting:
		case <-c.closed:
			return
		}
		done(client.Ack{}, c.answer())
		c.inFlight.Done()
	}
}

// answer reads the reply to an XADD, which is a bulk string with the entry's id. In a transaction it skips the lines
// before the replies: the start of the transaction, the queued commands, and the number of replies.
func (c *redisConn) answer() error {
	line, err := c.in.ReadSlice('\n')
	for err == nil && c.batch > 0 && (line[0] == '+' || line[0] == '*') {
		line, err = c.in.ReadSlice('\n')
	}
	if err != nil {
		return err
	}
	if line[0] != '$' {
		return fmt.Errorf("unexpected answer of Redis: %q", line)
	}
	n, err := strconv.Atoi(string(line[1 : len(line)-2]))
	if err != nil {
		return err
	}
	_, err = c.in.Discard(n + 2)
	return err
}

func (c *redisConn) PublishAsync(_ context.Context, m client.Message, done func(client.Ack, error)) error {
	c.inFlight.Add(1)
	c.mu.Lock()
	idle := len(c.out) == 0
	if c.batch > 0 && c.open == 0 {
		c.out = append(c.out, "*1\r\n$5\r\nMULTI\r\n"...)
	}
	c.out = appendXADD(c.out, m)
	c.open++
	if c.open == c.batch {
		c.execLocked()
	}
	c.waiting <- done // never blocks: the channel has room for all calls in flight
	c.mu.Unlock()
	if idle {
		select {
		case c.wake <- struct{}{}:
		default:
		}
	}
	return nil
}

// execLocked finishes the transaction at the end of out.
func (c *redisConn) execLocked() {
	if c.batch > 0 && c.open > 0 {
		c.out = append(c.out, "*1\r\n$4\r\nEXEC\r\n"...)
	}
	c.open = 0
}

func appendXADD(to []byte, m client.Message) []byte {
	to = append(to, "*5\r\n$4\r\nXADD\r\n$"...)
	to = appendBulk(to, m.Subject)
	to = append(to, "$1\r\n*\r\n$1\r\nv\r\n$"...)
	return appendBulk(to, m.Value)
}

func appendBulk[B ~string | ~[]byte](to []byte, b B) []byte {
	to = strconv.AppendInt(to, int64(len(b)), 10)
	to = append(to, "\r\n"...)
	to = append(to, b...)
	return append(to, "\r\n"...)
}

// Publish writes one command and reads the answer. It works only on a connection that was not started, with one call in
// flight.
func (c *redisConn) Publish(_ context.Context, m client.Message) (client.Ack, error) {
	c.out = appendXADD(c.out[:0], m)
	if _, err := c.conn.Write(c.out); err != nil {
		return client.Ack{}, err
	}
	return client.Ack{}, c.answer()
}

func (c *redisConn) Flush(context.Context) error { c.inFlight.Wait(); return nil }

func (c *redisConn) Close() error {
	close(c.closed)
	err := c.conn.Close()
	c.running.Wait()
	return err
}
