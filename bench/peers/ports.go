package main

import (
	"fmt"
	"net"
	"strconv"
	"sync/atomic"
)

// Servers listen on ports from firstPort to 32767. Linux uses higher ports for outgoing connections, and could take one
// of them before the server listens on it.
var (
	firstPort  = 15001
	triedPorts atomic.Int32
)

// freeAddress returns a loopback address on which no program listens.
func freeAddress() (string, error) {
	for {
		port := firstPort + int(triedPorts.Add(1)) - 1
		if port >= 32768 {
			return "", fmt.Errorf("no port from %d to 32767 is free", firstPort)
		}
		if l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port)); err == nil {
			return l.Addr().String(), l.Close()
		}
	}
}

func splitAddress(address string) (host string, port int, err error) {
	host, p, err := net.SplitHostPort(address)
	if err != nil {
		return "", 0, err
	}
	port, err = strconv.Atoi(p)
	return host, port, err
}
