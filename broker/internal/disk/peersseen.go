package disk

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"

	"github.com/tidewire/tidewire/raft"
)

// peersFile holds the newest Stamp that each other node has shown to this one, encoded by seal.
const peersFile = "peers.seen"

// ReadPeers returns what WritePeers has stored; nil if there is nothing.
func (d *Dir) ReadPeers() (map[raft.ServerID]Stamp, error) {
	b, err := readAll(d.Fs, peersFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	seen, ok := unseal[map[raft.ServerID]Stamp](b)
	if !ok {
		return nil, fmt.Errorf("%s is corrupt", d.Path(peersFile))
	}
	return seen, nil
}

// WritePeers stores the stamps of the other nodes, durably.
func (d *Dir) WritePeers(seen map[raft.ServerID]Stamp) error {
	return d.withoutReserve().Replace(peersFile, seal(seen))
}

// seal encodes a value as a line of JSON, and a line with its CRC-32 in 8 hexadecimal digits. Without the checksum, a
// flipped bit in a Stamp could make a healthy node pass for an old copy.
func seal(value any) []byte {
	b, _ := json.Marshal(value) // strings and numbers always encode
	return fmt.Appendf(b, "\n%08x\n", crc32.ChecksumIEEE(b))
}

// unseal decodes what seal has encoded. It returns false if b is corrupt.
func unseal[T any](b []byte) (value T, ok bool) {
	line, sum, _ := bytes.Cut(b, []byte("\n"))
	if string(sum) != fmt.Sprintf("%08x\n", crc32.ChecksumIEEE(line)) || json.Unmarshal(line, &value) != nil {
		return *new(T), false
	}
	return value, true
}
