//go:build sim

package sim

import (
	"bytes"
	"encoding/binary"
	"math"
	"math/rand/v2"
	"path"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/storage"
)

// frame is an entry in a segment file. See the package comment of storage for the layout.
type frame struct {
	file     string
	position int
	bytes    []byte

	// A compacted segment has parts of entries. Corruption there hides all offsets between the neighbours.
	compacted bool
	from, to  storage.Offset
}

func (f frame) index() storage.Index { return storage.Index(binary.LittleEndian.Uint64(f.bytes[16:])) }
func (f frame) term() storage.Term   { return storage.Term(binary.LittleEndian.Uint64(f.bytes[24:])) }
func (f frame) base() storage.Offset { return storage.Offset(binary.LittleEndian.Uint64(f.bytes[32:])) }
func (f frame) synced() int          { return int(binary.LittleEndian.Uint32(f.bytes[56:])) }

// frames returns the frames of the logs whose directories have a prefix, in the order of the files. It stops in a
// file at the first corrupt header.
func (m *machine) frames(prefix string) (all []frame) {
	const header = 64
	m.emptyWAL()
	files := m.disk.Files()
	for _, name := range files.Files() {
		if !strings.HasPrefix(name, prefix) || !strings.HasSuffix(name, ".seg") {
			continue
		}
		b := files.ReadFile(name)
		for at := header; at+header <= len(b); {
			end := at + header + (int(binary.LittleEndian.Uint32(b[at+4:]))+7)&^7
			if end > len(b) || (frame{bytes: b[at:]}).index() == 0 || !bytes.Equal(b[at+62:at+64], b[header+62:header+64]) {
				break
			}
			f := frame{file: name, position: at, bytes: b[at:end], compacted: b[8] == 2, to: math.MaxUint64}
			if at > header {
				before := &all[len(all)-1]
				f.from, before.to = before.base()+storage.Offset(binary.LittleEndian.Uint32(before.bytes[12:])), f.base()
			}
			all, at = append(all, f), end
		}
	}
	return all
}

// flip changes one bit in a byte of a frame. The node must be down.
func (m *machine) flip(f frame, at int) {
	b := m.disk.Files().ReadFile(f.file)
	b[f.position+at] ^= 1 << rand.N(8)
	m.disk.Files().WriteFile(f.file, b)
	m.w.say("  node %d: entry %d of term %d in %s is corrupt", m.id, f.index(), f.term(), f.file)
}

// entryWith returns the first entry with a text.
func (m *machine) entryWith(text string) frame {
	m.w.t.Helper()
	frames := slices.Concat(m.frames("catalog/"), m.frames("partitions/"))
	i := slices.IndexFunc(frames, func(f frame) bool { return bytes.Contains(f.bytes, []byte(text)) })
	if i < 0 {
		m.w.t.Fatalf("node %d has no entry with %q", m.id, text)
	}
	return frames[i]
}

func (m *machine) corruptText(text string) {
	f := m.entryWith(text)
	m.flip(f, bytes.Index(f.bytes, []byte(text)))
}

// corruptHeader corrupts the index of an entry. In the last write, that looks like a torn write.
// The node has not noted its commit either.
func (m *machine) corruptHeader(text string) {
	m.flip(m.entryWith(text), 16)
	m.disk.Files().Delete("partitions.seen")
}

// corrupt cuts the power of machines, and corrupts entries of their partitions and of their catalog, often the last
// ones. Each entry keeps one good copy on a disk that stays, so the contract allows no loss.
func (r *trial) corrupt(machines ...*machine) {
	keepers := r.keepers()
	for _, m := range machines {
		m.cutPower()
	}
	dirs := namesOf(keepers)
	for _, dir := range sample(dirs, min(3, len(dirs))) {
		for _, m := range machines {
			frames := m.frames(dir + "/")
			for range min(rand.N(4), len(frames)) {
				f := frames[len(frames)-1-rand.N(min(len(frames), pick(1, 4, 20, len(frames))))]
				if slices.ContainsFunc(keepers[dir], func(o *machine) bool { return o != m && o.hasSynced(f) }) {
					m.flip(f, rand.N(len(f.bytes)))
					r.counts["corrupt"]++
				}
			}
		}
	}
}

// keepers returns the machines that will keep a log, by its directory.
func (r *trial) keepers() map[string][]*machine {
	state := r.leadersCatalog()
	if state == nil {
		return nil
	}
	keepers := map[string][]*machine{}
	for _, m := range r.machines {
		if m == r.victim {
			continue
		}
		keepers["catalog"] = append(keepers["catalog"], m)
		for _, st := range state.Living() {
			if st.Name == "risky" {
				continue // its operator discards replicas
			}
			for _, p := range st.Partitions {
				if id := uint64(m.id); slices.Contains(p.Wanted(), id) && !slices.Contains(p.Joining, id) {
					keepers[disk.PartitionDir(p.Group)] = append(keepers[disk.PartitionDir(p.Group)], m)
				}
			}
		}
	}
	return keepers
}

// leadersCatalog returns the catalog of a node that leads it, or nil.
func (w *world) leadersCatalog() *catalog.State {
	for _, m := range w.machines {
		if n := m.node(); n != nil && n.Catalog.Group().IsLeader() {
			return n.Catalog.State()
		}
	}
	return nil
}

// hasSynced reports whether the machine has a good copy of an entry that survives a power cut.
func (m *machine) hasSynced(f frame) bool {
	image := m.disk.Files().Image(0)
	logs, _, err := storage.ViewWAL(image, 0, image, ".")
	if err != nil {
		return false
	}
	log, err := storage.Inspect(storage.Config{FS: logs, Dir: path.Dir(f.file)})
	if err != nil {
		return false
	}
	defer log.Close()
	if b := log.Bounds(); f.compacted {
		reader := log.Reader(max(f.from, b.Start))
		defer reader.Close()
		for err == nil && reader.Position() < min(f.to, b.End) {
			_, err = reader.Next(min(f.to, b.End), 1<<20)
		}
		return err == nil && b.CommitHint > f.index() && (f.to <= b.End || len(f.bytes) == 64)
	}
	e, err := log.Entry(f.index())
	return err == nil && e.Term == f.term()
}
