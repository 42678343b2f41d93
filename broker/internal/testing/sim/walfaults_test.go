//go:build sim

package sim

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"strings"

	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/internal/testing/crashfs"
)

const walBlock = 4 << 10

var walFiles = []string{"wal/0", "wal/1"}

func isWAL(name string) bool { return strings.HasPrefix(name, "wal/") }

// emptyWAL moves the records of the WAL to the segments, so that no replay heals what a test corrupts there.
func (m *machine) emptyWAL() {
	if n := m.node(); n != nil {
		_ = n.Disk.WAL.Checkpoint() // a failure ends the node
	} else if m.run == nil && m.disk.Files().ReadFile(disk.IdentityFile) != nil {
		must((&disk.Dir{Fs: m.disk.Files()}).ReplayWAL(0))
	}
}

// changeWAL calls change with the block of the WAL that has a text, and with its position there. The node must be down.
func (m *machine) changeWAL(text string, change func(block []byte, at int)) {
	m.w.t.Helper()
	for _, name := range walFiles {
		b := m.disk.Files().ReadFile(name)
		if at := bytes.Index(b, []byte(text)); at >= 0 {
			change(b[at-at%walBlock:][:walBlock], at%walBlock)
			m.disk.Files().WriteFile(name, b)
			return
		}
	}
	m.w.t.Fatalf("the WAL of node %d does not have %q", m.id, text)
}

// corruptWAL cuts the power of the victim, and corrupts bits, sectors or blocks of its WAL, often of the last write.
func (r *trial) corruptWAL(*machine) {
	m := r.victim
	m.cutPower()
	for _, name := range walFiles {
		b, blocks := m.disk.Files().ReadFile(name), 0
		for (blocks+2)*walBlock <= len(b) && binary.LittleEndian.Uint64(b[blocks*walBlock+4:]) == binary.LittleEndian.Uint64(b[4:]) {
			blocks++ // of the current lap
		}
		for range min(rand.N(3), blocks) {
			at := (blocks-1-rand.N(pick(1, blocks)))*walBlock + rand.N(pick(512, walBlock))
			size := pick(0, 512, walBlock)
			if b[at] ^= 1; size > 0 {
				clear(b[at-at%size:][:size])
			}
			m.disk.Files().WriteFile(name, b)
			r.say("  it hits %d: %s at %d, with %d zeros", m.id, name, at, size)
		}
	}
	m.start()
}

// crashInCheckpoint crashes a machine soon after it has begun to write to a segment, which may also be in a replay.
func (r *trial) crashInCheckpoint(m *machine) {
	m.disk.OnStep = func(op crashfs.Op, name string) error {
		if op == crashfs.OpWrite && strings.HasPrefix(name, "partitions/") {
			m.crashAtStep(1+rand.N(20), pick(true, false))
		}
		return nil
	}
	m.start()
}
