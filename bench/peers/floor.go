package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync"

	"github.com/tidewire/tidewire/bench"
	client "github.com/tidewire/tidewire/client/go"
)

// floor is the baseline of the benchmark: a minimal server that does only what a durable publish needs, and so shows
// the lowest latency that the machine allows. This file has its client side, and floorserver.go the server. The first
// node is the leader.
type floor struct{}

func (floor) Name() string  { return "floor" }
func (floor) Fsync() string { return "before every ack" }

func (floor) Command(nodes []node, i int) (*exec.Cmd, error) {
	self, err := os.Executable()
	cmd := exec.Command(self, floorCommand, nodes[i].dir, nodes[i].address)
	if i == 0 {
		for _, follower := range nodes[1:] {
			cmd.Args = append(cmd.Args, follower.address)
		}
	}
	return cmd, err
}

func (floor) Ready(ctx context.Context, address string) error {
	c, err := dialFloor(ctx, address, floorWriter)
	if err != nil {
		return err
	}
	return c.Close()
}

func (floor) Prepare(context.Context, string, Spec) error { return nil }

func (floor) Publisher(ctx context.Context, address string, _ Spec) (bench.Publisher, error) {
	c, err := dialFloor(ctx, address, floorWriter)
	if err != nil {
		return nil, err
	}
	return &floorPublisher{conn: c}, nil
}

var errFloorKeepsNothing = errors.New("the floor cannot read its records again")

func (floor) Replay(context.Context, string, Spec) (*bench.Result, error) {
	return nil, errFloorKeepsNothing
}

func (floor) Read(context.Context, string, Spec, func(int)) error { return errFloorKeepsNothing }

func (f floor) Route(ctx context.Context, address string, spec Spec) (*bench.Route, error) {
	in, err := dialFloor(ctx, address, floorReader)
	if err != nil {
		return nil, err
	}
	out, err := f.Publisher(ctx, address, spec)
	if err != nil {
		return nil, errors.Join(err, in.Close())
	}
	context.AfterFunc(ctx, func() { _ = in.Close() })
	values := func(yield func([]byte, error) bool) {
		var frame []byte
		var err error
		r := bufio.NewReader(in)
		for {
			frame, err = readFloorFrame(r, frame[:0])
			if err != nil {
				yield(nil, err)
				return
			}
			if !yield(frame[floorHeaderBytes:], nil) {
				return
			}
		}
	}
	closeBoth := func() {
		_ = out.Close()
		_ = in.Close()
	}
	return &bench.Route{Out: out, Values: values, Close: closeBoth}, nil
}

// dialFloor connects to the first node of address, and returns when that has accepted the role.
func dialFloor(ctx context.Context, address string, role byte) (net.Conn, error) {
	first, _, _ := strings.Cut(address, ",")
	c, err := new(net.Dialer).DialContext(ctx, "tcp", first)
	if err != nil {
		return nil, err
	}
	_, err = c.Write([]byte{role})
	if err == nil {
		_, err = readFloorAck(c)
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

func readFloorAck(r io.Reader) (uint64, error) {
	var b [8]byte
	_, err := io.ReadFull(r, b[:])
	return binary.LittleEndian.Uint64(b[:]), err
}

// floorPublisher writes each record at once. One goroutine uses it, with either Publish or PublishAsync.
type floorPublisher struct {
	conn     net.Conn
	frame    []byte
	waiting  chan func(client.Ack, error) // in the order of the records; nil until PublishAsync is called
	inFlight sync.WaitGroup
}

func (p *floorPublisher) send(m client.Message) error {
	p.frame = appendFloorFrame(p.frame[:0], m.Value)
	_, err := p.conn.Write(p.frame)
	return err
}

func (p *floorPublisher) Publish(_ context.Context, m client.Message) (client.Ack, error) {
	err := p.send(m)
	if err == nil {
		_, err = readFloorAck(p.conn)
	}
	return client.Ack{}, err
}

func (p *floorPublisher) PublishAsync(_ context.Context, m client.Message, done func(client.Ack, error)) error {
	if p.waiting == nil {
		p.waiting = make(chan func(client.Ack, error), inFlight)
		go p.complete()
	}
	p.inFlight.Add(1)
	p.waiting <- done
	return p.send(m)
}

// complete reads acks and calls the callback of each record in order, until Close.
func (p *floorPublisher) complete() {
	var completed, acked uint64
	var err error
	for done := range p.waiting {
		completed++
		if completed > acked && err == nil {
			acked, err = readFloorAck(p.conn)
		}
		done(client.Ack{}, err)
		p.inFlight.Done()
	}
}

func (p *floorPublisher) Flush(context.Context) error { p.inFlight.Wait(); return nil }

func (p *floorPublisher) Close() error {
	if p.waiting != nil {
		close(p.waiting)
	}
	return p.conn.Close()
}
