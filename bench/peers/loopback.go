package main

import (
	"io"
	"net"
	"time"

	"github.com/tidewire/tidewire/bench"
)

// loopback measures TCP round trips of size bytes, one after the other, without a broker. No call to a broker can be
// faster.
func loopback(size int) (*bench.Latency, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	defer l.Close()
	go func() {
		c, err := l.Accept()
		if err != nil {
			return
		}
		defer c.Close()
		// Hides the connection, so that io.Copy reads the bytes as a broker does, instead of splicing them in the kernel.
		_, _ = io.Copy(c, onlyReader{c})
	}()
	c, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		return nil, err
	}
	defer c.Close()
	b := make([]byte, size)
	h := bench.NewHistogram()
	const warmupRounds = 100
	began := time.Now()
	for i := 0; time.Since(began) < time.Second; i++ {
		start := time.Now()
		if _, err := c.Write(b); err != nil {
			return nil, err
		}
		if _, err := io.ReadFull(c, b); err != nil {
			return nil, err
		}
		if i >= warmupRounds {
			h.Record(time.Since(start))
		}
	}
	return h.Latency(), nil
}

type onlyReader struct{ io.Reader }
