package clitest

import (
	"context"
	"encoding/binary"
	"io"
	"net"
)

// DisableDNS replaces the DNS resolver of this process with one that answers every query with "no such name". Names in
// /etc/hosts still resolve.
func DisableDNS() {
	net.DefaultResolver = &net.Resolver{
		PreferGo: true,
		Dial: func(context.Context, string, string) (net.Conn, error) {
			client, server := net.Pipe()
			go denyNames(server)
			return client, nil
		},
	}
}

// denyNames answers each DNS query on c with NXDOMAIN. As over TCP, each message begins with its length (RFC 1035, 4.2.2).
func denyNames(c net.Conn) {
	defer c.Close()
	const head = 12
	for {
		var length [2]byte
		if _, err := io.ReadFull(c, length[:]); err != nil {
			return
		}
		m := make([]byte, binary.BigEndian.Uint16(length[:]))
		if _, err := io.ReadFull(c, m); err != nil || len(m) < head {
			return
		}
		end := head
		for end < len(m) && m[end] != 0 { // the labels of the name
			end += 1 + int(m[end])
		}
		end += 1 + 4 // the end of the name, type and class
		if end > len(m) {
			return
		}
		m = m[:end]
		copy(m[2:head], []byte{0x81, 0x83, 0, 1, 0, 0, 0, 0, 0, 0}) // an answer to one question: NXDOMAIN, no records
		if _, err := c.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(m))), m...)); err != nil {
			return
		}
	}
}
