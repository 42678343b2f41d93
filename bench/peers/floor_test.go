package main

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"testing"
	"testing/synctest"

	client "github.com/tidewire/tidewire/client/go"
)

// The floor acknowledges a record when it has stored it and a follower has confirmed that very record.
func TestFloorWaitsForQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stored := make(chan struct{})
		n := &floorNode{store: func([]byte) error { <-stored; return nil }, confirmed: make(chan uint64, 8)}
		var followers [2]net.Conn
		for i := range followers {
			here, there := net.Pipe()
			defer there.Close()
			followers[i] = there
			n.follow(here)
			go func() { _, _ = io.Copy(io.Discard, there) }()
		}
		confirm := func(follower int, frames uint64) {
			_, _ = followers[follower].Write(binary.LittleEndian.AppendUint64(nil, frames))
		}
		here, there := net.Pipe()
		go func() { _ = n.serve(there) }()
		_, _ = here.Write([]byte{floorWriter})
		_, _ = readFloorAck(here)
		p := &floorPublisher{conn: here}
		defer p.Close()
		acks := make(chan error, 2)
		publish := func() {
			_ = p.PublishAsync(t.Context(), message(128), func(_ client.Ack, err error) { acks <- err })
		}
		for i, step := range []struct {
			do   func()
			acks int
		}{
			{publish, 0}, {func() { confirm(0, 1) }, 0}, {func() { stored <- struct{}{} }, 1},
			{publish, 1}, {func() { stored <- struct{}{} }, 1}, {func() { confirm(1, 1) }, 1}, {func() { confirm(1, 2) }, 2},
		} {
			step.do()
			if synctest.Wait(); len(acks) != step.acks {
				t.Errorf("after step %d, %d records are acknowledged", i, len(acks))
			}
		}
	})
}

// Each changed byte of a frame is found.
func TestFloorChecksFrames(t *testing.T) {
	good := appendFloorFrame(nil, []byte("value"))
	if got, err := readFloorFrame(bufio.NewReader(bytes.NewReader(good)), nil); err != nil || !bytes.Equal(got, good) {
		t.Fatalf("%q, %v", got, err)
	}
	for i := range good {
		bad := bytes.Clone(good)
		bad[i] ^= 1
		if _, err := readFloorFrame(bufio.NewReader(bytes.NewReader(bad)), nil); err == nil {
			t.Errorf("a change of byte %d is not found", i)
		}
	}
}
