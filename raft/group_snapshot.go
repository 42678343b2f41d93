package raft

import (
	"encoding/binary"
	"hash/crc32"
	"strconv"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

const (
	snapshotMagic      = "TWSN"
	snapshotVersion    = 1
	snapshotFixedBytes = 4 + 1 + 8 + 8 + 8 + 4 + markBytes + 4 + 4
	markBytes          = 24
)

// snapshotBlob is the content of a snapshot: everything that raft needs after a restart, and the state of the state
// machine, with one checksum. The package comment has its layout.
type snapshotBlob struct {
	index         storage.Index
	term          storage.Term
	configIndex   uint64
	configuration []byte // hraft.EncodeConfiguration
	mark          mark
	state         []byte // of the state machine
}

func (s *snapshotBlob) encode() []byte {
	b := make([]byte, 0, snapshotFixedBytes+len(s.configuration)+len(s.state))
	b = append(b, snapshotMagic...)
	b = append(b, snapshotVersion)
	b = binary.LittleEndian.AppendUint64(b, uint64(s.index))
	b = binary.LittleEndian.AppendUint64(b, uint64(s.term))
	b = binary.LittleEndian.AppendUint64(b, s.configIndex)
	b = binary.LittleEndian.AppendUint32(b, uint32(len(s.configuration)))
	b = append(b, s.configuration...)
	b = binary.LittleEndian.AppendUint32(b, uint32(markBytes+len(s.state)))
	b = s.mark.append(b)
	b = append(b, s.state...)
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// body returns the part that raft sends to a follower.
func (s *snapshotBlob) body() []byte {
	return append(s.mark.append(make([]byte, 0, markBytes+len(s.state))), s.state...)
}

// meta returns the description of the snapshot for raft.
func (s *snapshotBlob) meta() (*hraft.SnapshotMeta, error) {
	configuration, err := decodeConfiguration(s.configuration)
	if err != nil {
		return nil, err
	}
	return &hraft.SnapshotMeta{
		Version:            hraft.SnapshotVersionMax,
		ID:                 strconv.FormatUint(uint64(s.index), 10),
		Index:              uint64(s.index),
		Term:               uint64(s.term),
		Configuration:      configuration,
		ConfigurationIndex: s.configIndex,
		Size:               int64(markBytes + len(s.state)),
	}, nil
}

// decodeSnapshot decodes what encode returned. The result aliases b.
func decodeSnapshot(b []byte) (*snapshotBlob, error) {
	if len(b) < snapshotFixedBytes {
		return nil, rpc.Malformed("snapshot", "%d bytes", len(b))
	}
	if string(b[:4]) != snapshotMagic {
		return nil, rpc.Malformed("snapshot", "no magic")
	}
	if b[4] != snapshotVersion {
		return nil, &VersionError{What: "snapshot", Version: b[4], Reads: snapshotVersion}
	}
	body := b[:len(b)-4]
	sum := binary.LittleEndian.Uint32(b[len(b)-4:])
	if got := crc32.Checksum(body, castagnoli); got != sum {
		return nil, rpc.Malformed("snapshot", "checksum %08x, computed %08x", sum, got)
	}
	s := &snapshotBlob{
		index:       storage.Index(binary.LittleEndian.Uint64(b[5:])),
		term:        storage.Term(binary.LittleEndian.Uint64(b[13:])),
		configIndex: binary.LittleEndian.Uint64(b[21:]),
	}
	rest := body[29:]
	var content []byte
	var ok bool
	s.configuration, rest, ok = cut(rest)
	if !ok {
		return nil, rpc.Malformed("snapshot", "the configuration extends past the end")
	}
	content, rest, ok = cut(rest)
	if !ok || len(rest) != 0 {
		return nil, rpc.Malformed("snapshot", "there are bytes after the body")
	}
	var err error
	s.mark, s.state, err = splitBody(content)
	return s, err
}

// mark describes the state of the state machine: the chain after the last applied entry, and the offset after the last
// record.
type mark struct {
	chain chain
	end   storage.Offset
}

// append appends the encoded mark, with which the body of a snapshot begins.
func (m mark) append(b []byte) []byte {
	b = binary.LittleEndian.AppendUint64(b, uint64(m.chain.term))
	b = binary.LittleEndian.AppendUint64(b, m.chain.number)
	return binary.LittleEndian.AppendUint64(b, uint64(m.end))
}

// splitBody splits the body of a snapshot into the mark and the state of the state machine.
func splitBody(b []byte) (m mark, state []byte, err error) {
	if len(b) < markBytes {
		return mark{}, nil, rpc.Malformed("snapshot", "body of %d bytes", len(b))
	}
	m.chain.term = storage.Term(binary.LittleEndian.Uint64(b))
	m.chain.number = binary.LittleEndian.Uint64(b[8:])
	m.end = storage.Offset(binary.LittleEndian.Uint64(b[16:]))
	return m, b[markBytes:], nil
}

// cut returns a length-prefixed field from the front of b, and the rest.
func cut(b []byte) (field, rest []byte, ok bool) {
	if len(b) < 4 {
		return nil, nil, false
	}
	n := binary.LittleEndian.Uint32(b)
	if uint64(n) > uint64(len(b)-4) {
		return nil, nil, false
	}
	return b[4 : 4+n : 4+n], b[4+n:], true
}

// decodeConfiguration decodes a configuration. hashicorp/raft panics on bytes that it cannot read; decodeConfiguration
// returns an error.
func decodeConfiguration(b []byte) (c hraft.Configuration, err error) {
	defer func() {
		if r := recover(); r != nil {
			err = rpc.Malformed("snapshot", "configuration: %v", r)
		}
	}()
	return hraft.DecodeConfiguration(b), nil
}
