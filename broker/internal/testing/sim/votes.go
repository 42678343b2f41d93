//go:build sim

package sim

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/testing/crashfs"
)

// votes are the files with the terms and votes of a node, by name. They are real files, because bbolt maps them. Their
// syncs are steps of the simulated disk, and a power cut can lose what they have not synced. Their names are durable
// at once.
type votes map[string]voteFile

type voteFile struct{ written, synced []byte }

// mounts finds the simulated disk of a real directory.
var mounts = map[string]*mount{}

// realSyncTime is how long the sync of a file takes that is on no simulated disk.
const realSyncTime = 200 * time.Microsecond

// syncRealFile replaces the system calls fsync and fdatasync.
func syncRealFile(fd uintptr) {
	link := "/proc/self/fd/" + strconv.Itoa(int(fd))
	path := must(os.Readlink(link))
	name := strings.TrimSuffix(filepath.Base(path), ".new") // a new file is renamed after its sync
	if m := mounts[path]; m != nil {
		_ = m.SyncDir(".")
	} else if m := mounts[filepath.Dir(path)]; m != nil {
		_ = m.step(crashfs.OpSync, filepath.Base(path), 0)
		m.votes[name] = voteFile{synced: must(os.ReadFile(link))}
	} else {
		time.Sleep(realSyncTime)
	}
}

// readVotes returns the current content of the vote files, each with its last synced content.
func (m *mount) readVotes() votes {
	all := votes{}
	for _, path := range must(filepath.Glob(m.dir + "/*.db*")) {
		name := filepath.Base(path)
		all[name] = voteFile{written: must(os.ReadFile(path)), synced: m.votes[strings.TrimSuffix(name, ".new")].synced}
	}
	return all
}

// afterPowerCut changes each file to either its written or its synced content, at random.
func (v votes) afterPowerCut() votes {
	for name, f := range v {
		kept := [][]byte{f.written, f.synced}[rand.N(2)]
		v[name] = voteFile{written: kept, synced: kept}
	}
	return v
}

// write writes the files into a new directory.
func (v votes) write() (dir string) {
	dir = must(os.MkdirTemp("", "data"))
	for name, f := range v {
		if err := os.WriteFile(filepath.Join(dir, name), f.written, 0o600); err != nil {
			panic(err)
		}
	}
	return dir
}

// must returns a result without which the simulation cannot continue.
func must[T any](result T, err error) T {
	if err != nil {
		panic(err)
	}
	return result
}
