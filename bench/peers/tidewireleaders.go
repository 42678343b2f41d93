package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// WatchLeaders polls the first node, and calls leads with each partition's leader, until ctx ends. It uses the wire
// protocol directly: the Go client would ask each leader, and so would wait for the faulty node.
func (tidewire) WatchLeaders(ctx context.Context, s *server, leads func(int, string)) error {
	conn, err := net.Dial("tcp", s.nodes[0].address)
	if err != nil {
		return err
	}
	defer conn.Close()
	go askForTopology(ctx, conn)
	buf := make([]byte, 0, 4+wire.DefaultFrameLimit)
	for {
		f, n, err := wire.Decode(buf, wire.DefaultFrameLimit)
		switch {
		case errors.Is(err, wire.ErrShort):
			n, err = conn.Read(buf[len(buf):cap(buf)])
			buf = buf[:len(buf)+n]
		case err == nil:
			err = reportLeaders(f, leads)
			buf = buf[:copy(buf, buf[n:])]
		}
		if err != nil {
			return fmt.Errorf("watch the leaders: %w", err)
		}
	}
}

// askForTopology sends requests until ctx ends or a write fails, and then closes conn.
func askForTopology(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	hello := wire.Hello{
		MinVersion: wire.Version,
		MaxVersion: wire.Version,
		Role:       wire.RoleClient,
		FrameLimit: wire.DefaultFrameLimit,
	}
	request := wire.Metadata{Select: wire.SelectStream, Name: streamName}
	_, err := conn.Write(hello.AppendTo([]byte(wire.Magic), 0))
	if err != nil {
		return
	}
	for corr := uint32(1); ; corr++ {
		if sleep(ctx, 50*time.Millisecond) != nil {
			return
		}
		if _, err := conn.Write(request.AppendTo(nil, corr)); err != nil {
			return
		}
	}
}

// reportLeaders calls leads for each partition that has a leader in a TOPOLOGY frame. It ignores other frames.
func reportLeaders(f wire.Frame, leads func(int, string)) error {
	if f.Op != wire.OpTopology {
		return nil
	}
	var top wire.Topology
	if err := top.Decode(f.Body); err != nil || len(top.Streams) == 0 {
		return err
	}
	for i, p := range top.Streams[0].Partitions {
		for _, n := range top.Nodes {
			if n.ID == p.Leader {
				leads(i, n.Address)
			}
		}
	}
	return nil
}
