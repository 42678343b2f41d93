package disk

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/text/explain"
)

const (
	// StartsFile holds the count of Starts in a line of 20 digits, and then the first Stamp of each recent run (seal).
	// In the file of an old release, the Stamps are missing.
	StartsFile = "starts"
	// refusedFile is StartsFile after the cluster has refused the directory for good. A rename needs no free space, and
	// the directory works again if its newest files are copied over it.
	refusedFile = "starts.refused"

	// How many runs the file keeps, and how many of them once the cluster has accepted the node.
	mostRuns, acceptedRuns = 10_000, 32
)

// Stamp is a moment in the life of a data directory.
type Stamp struct {
	Run   string `json:"run"`
	Count uint64 `json:"count"`
}

// Starts is a durable count that rises with each start of a node, and while it writes. An old copy of the directory
// lacks the later counts, or reaches them in other runs. Starts is safe for concurrent use.
type Starts struct {
	dir    *Dir
	stored atomic.Pointer[history]

	mu      sync.Mutex // held while the file changes
	refused bool
}

// history is the content of StartsFile.
type history struct {
	count uint64
	runs  []Stamp // oldest first
}

func (h history) encode() []byte {
	return append(fmt.Appendf(nil, "%020d\n", h.count), seal(h.runs)...)
}

// decodeHistory leaves out runs that are corrupt: without them, the node only notices less.
func decodeHistory(b []byte) (h history, err error) {
	_, runs, _ := bytes.Cut(b, []byte("\n"))
	h.runs, _ = unseal[[]Stamp](runs)
	h.count, err = strconv.ParseUint(string(b[:min(len(b), 20)]), 10, 64)
	return h, err
}

func (d *Dir) readHistory() (history, error) {
	b, err := readAll(d.Fs, StartsFile)
	if errors.Is(err, fs.ErrNotExist) {
		return history{}, nil
	}
	if err != nil {
		return history{}, err
	}
	h, err := decodeHistory(b)
	if err != nil {
		return h, &env.DataDirError{ID: explain.DataDirDamaged, Dir: d.Dir, Reason: StartsFile + " does not hold a number"}
	}
	return h, nil
}

// CountStart counts the start of a run. Call it after Disk.Open: the count also records that the files of votes exist.
func (d *Dir) CountStart(run string) (*Starts, error) {
	h, err := d.readHistory()
	if err != nil {
		return nil, err
	}
	if len(h.runs) == 0 && d.Exists(commitsFile) { // an older build has run, and has not kept that note current
		if err := d.WriteCommits(nil, true); err != nil {
			return nil, err
		}
	}
	s := &Starts{dir: d}
	return s, s.store(h.count+1, append(h.runs, Stamp{run, h.count + 1}), mostRuns)
}

func (s *Starts) store(count uint64, runs []Stamp, keep int) error {
	h := history{count, runs[max(len(runs)-keep, 0):]}
	if err := s.dir.Replace(StartsFile, h.encode()); err != nil {
		return err
	}
	s.stored.Store(&h)
	return nil
}

// Raise adds one to the count. The cluster must have accepted this run.
func (s *Starts) Raise() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.refused {
		return nil
	}
	h := s.stored.Load()
	return s.store(h.count+1, h.runs, acceptedRuns)
}

// Now returns the newest stamp that is durable. It does not block.
func (s *Starts) Now() Stamp {
	h := s.stored.Load()
	return Stamp{h.runs[len(h.runs)-1].Run, h.count}
}

// Upgrading reports whether an older build has used the directory, and no start since then has got as far as Raise.
func (s *Starts) Upgrading() bool {
	h := s.stored.Load()
	return h.runs[0].Count > 1 && h.count-h.runs[0].Count == uint64(len(h.runs)-1)
}

// Lacks reports whether a stamp of this node is certainly not in the past of this directory. It does not block.
func (s *Starts) Lacks(seen Stamp) bool {
	h := s.stored.Load()
	for _, first := range slices.Backward(h.runs) {
		if first.Count <= seen.Count {
			return first.Run != seen.Run || seen.Count > h.count
		}
	}
	return false
}

// MarkRefused keeps the node from starting on this directory again.
func (s *Starts) MarkRefused() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refused = true
	if err := s.dir.Fs.Rename(StartsFile, refusedFile); err != nil {
		return err
	}
	return s.dir.Fs.SyncDir(".")
}

func (d *Dir) refused() bool { return !d.Exists(StartsFile) && d.Exists(refusedFile) }

// CheckRefused returns an error after MarkRefused.
func (d *Dir) CheckRefused(node uint64) error {
	if !d.refused() {
		return nil
	}
	return env.RefusedByCluster(fmt.Errorf("the cluster has refused this data directory before, because it is an old copy or its node was replaced (%s). "+
		"Start with an empty data directory and --join, and with --replace %d unless another node has taken its place", d.Path(refusedFile), node))
}

// Readmit undoes MarkRefused for the survivor of a recovery. announced is the count that its catalog has.
func (d *Dir) Readmit(announced uint64) error {
	if d.refused() {
		if err := d.Fs.Rename(refusedFile, StartsFile); err != nil {
			return err
		}
	}
	h, err := d.readHistory()
	if err != nil {
		return err
	}
	return d.Replace(StartsFile, history{count: max(h.count, announced)}.encode())
}
