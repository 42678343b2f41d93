package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// The floor is the benchmark's baseline: a server that does only what every durable publish needs. This file is that
// server. A node reads the frames that have arrived, checks them, and sends them to its followers. It writes them to a
// file, syncs the file, and waits until one follower has done the same. Then it sends them to the readers, and
// acknowledges them. It has no index, no elections and no recovery, and it overwrites old records.
//
// A connection begins with one byte, its role, and the node answers with an ack of 0. A leader is a writer at its
// followers. Integers are little-endian:
//
//	frame  Length u32 | CRC-32C of Value u32 | Value
//	ack    number of the connection's frames that are durable, u64
const (
	floorCommand = "floor" // the argument of the processes that are nodes of the floor

	floorWriter = 'w' // the role of a connection that sends frames
	floorReader = 'r' // the role of a connection that receives committed frames

	floorHeaderBytes   = 8
	floorMaxValueBytes = 1 << 20
	floorFileBytes     = 16 << 20
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func appendFloorFrame(to, value []byte) []byte {
	to = binary.LittleEndian.AppendUint32(to, uint32(len(value)))
	to = binary.LittleEndian.AppendUint32(to, crc32.Checksum(value, castagnoli))
	return append(to, value...)
}

// readFloorFrame reads a frame, verifies its checksum, and appends the whole frame to the slice to.
func readFloorFrame(r *bufio.Reader, to []byte) ([]byte, error) {
	header, err := r.Peek(floorHeaderBytes)
	if err != nil {
		return nil, err
	}
	length := binary.LittleEndian.Uint32(header)
	sum := binary.LittleEndian.Uint32(header[4:])
	if length > floorMaxValueBytes {
		return nil, fmt.Errorf("a value of %d bytes is above the limit of %d", length, floorMaxValueBytes)
	}
	at := len(to)
	size := floorHeaderBytes + int(length)
	to = slices.Grow(to, size)[:at+size]
	if _, err := io.ReadFull(r, to[at:]); err != nil {
		return nil, err
	}
	if crc32.Checksum(to[at+floorHeaderBytes:], castagnoli) != sum {
		return nil, errors.New("a frame has a wrong checksum")
	}
	return to, nil
}

// floorNode is one node of the floor.
type floorNode struct {
	store     func(frames []byte) error // returns when they are durable
	followers []net.Conn
	confirmed chan uint64 // the acks of all followers

	mu      sync.Mutex // held during a commit; guards the fields below
	frames  uint64     // sent to the followers
	readers []net.Conn
}

// runFloor runs a node until ctx ends. args are its directory, its address, and the addresses of its followers.
func runFloor(ctx context.Context, args []string) error {
	if len(args) < 2 {
		return errors.New("a node of the floor needs a directory and an address")
	}
	file, err := os.Create(filepath.Join(args[0], "floor"))
	if err != nil {
		return err
	}
	defer file.Close()
	n := &floorNode{confirmed: make(chan uint64, 1024)}
	n.store, err = newRingWriter(file)
	if err != nil {
		return err
	}
	for _, address := range args[2:] {
		c, err := dialFloor(ctx, address, floorWriter)
		for err != nil && ctx.Err() == nil { // the follower starts at the same time, and may not listen yet
			time.Sleep(10 * time.Millisecond)
			c, err = dialFloor(ctx, address, floorWriter)
		}
		if err != nil {
			return err
		}
		n.follow(c)
	}
	l, err := net.Listen("tcp", args[1])
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = l.Close() })
	for {
		c, err := l.Accept()
		if err != nil {
			return err
		}
		go func() {
			if err := n.serve(c); err != nil {
				fmt.Fprintln(os.Stderr, err)
				_ = c.Close()
			}
		}()
	}
}

// newRingWriter makes file a ring buffer. It fills the file with zeros, so that later syncs need not change its length
// or its blocks. The returned function writes after the previous write, or at the start if the file is full, and syncs.
func newRingWriter(file *os.File) (store func([]byte) error, err error) {
	zeros := make([]byte, 64<<10) // as Tidewire does: small writes into larger pieces of the page cache are slower
	for range floorFileBytes / len(zeros) {
		if _, err := file.Write(zeros); err != nil {
			return nil, err
		}
	}
	fd := int(file.Fd())
	position := 0
	store = func(b []byte) error {
		if position+len(b) > floorFileBytes {
			position = 0
		}
		if _, err := file.WriteAt(b, int64(position)); err != nil {
			return err
		}
		position += len(b)
		return unix.Fdatasync(fd)
	}
	return store, file.Sync()
}

// follow adds the follower at the other end of c.
func (n *floorNode) follow(c net.Conn) {
	n.followers = append(n.followers, c)
	go func() {
		for {
			acked, err := readFloorAck(c)
			if err != nil {
				return
			}
			n.confirmed <- acked
		}
	}()
}

// serve serves a connection. For a reader it returns at once, and the connection stays open.
func (n *floorNode) serve(c net.Conn) error {
	r := bufio.NewReaderSize(c, 256<<10)
	role, err := r.ReadByte()
	if err != nil {
		return err
	}
	ack := make([]byte, 8)
	if role == floorReader {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.readers = append(n.readers, c)
		_, err := c.Write(ack)
		return err
	}
	var frames []byte
	var durable uint64
	for {
		binary.LittleEndian.PutUint64(ack, durable)
		if _, err := c.Write(ack); err != nil {
			return err
		}
		// Wait for one frame. Then add those that have already arrived, up to a size limit, to commit them together.
		frames = frames[:0]
		count := uint64(0)
		for {
			frames, err = readFloorFrame(r, frames)
			if err != nil {
				return err
			}
			count++
			if r.Buffered() == 0 || len(frames) >= floorMaxValueBytes {
				break
			}
		}
		if err := n.commit(frames, count); err != nil {
			return err
		}
		durable += count
	}
}

// commit returns when count frames are durable here and at one follower, which is a majority of three nodes.
func (n *floorNode) commit(frames []byte, count uint64) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.frames += count
	for _, c := range n.followers {
		if _, err := c.Write(frames); err != nil {
			return err
		}
	}
	if err := n.store(frames); err != nil {
		return err
	}
	for len(n.followers) > 0 {
		acked := <-n.confirmed
		if acked >= n.frames { // a lower ack is from the slower follower, for earlier frames
			break
		}
	}
	n.readers = slices.DeleteFunc(n.readers, func(c net.Conn) bool {
		_, err := c.Write(frames)
		return err != nil
	})
	return nil
}
