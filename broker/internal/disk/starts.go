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
	// StartsFile holds the count of Starts in a line of 20 digits, and then the first Stamp of each recent run, encoded
	// by seal. In the file of an old release, the Stamps are missing.
	StartsFile = "starts"
	// refusedFile is StartsFile after the cluster has refused the directory for good. A rename needs no free space, and
	// the directory works again if its newest files are copied over it.
	refusedFile = "starts.refused"

	// maxRuns is how many runs the file keeps.
	maxRuns = 10_000
	// acceptedRuns is how many runs it keeps once the cluster has accepted the node.
	acceptedRuns = 32
)

// Stamp identifies a moment in the life of a data directory: the ID of a run of the node, and the count of Starts.
type Stamp struct {
	Run   string `json:"run"`
	Count uint64 `json:"count"`
}

// Starts is a durable counter that reveals an old copy of a data directory. It rises with each start of the node, and
// while the node writes. An old copy lacks the later counts, or reaches them in other runs. Starts is safe for
// concurrent use.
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

// decodeHistory decodes StartsFile. It ignores a corrupt list of runs: without it, the node only notices fewer old
// copies.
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
		return h, &env.DataDirError{
			ID:     explain.DataDirDamaged,
			Dir:    d.Dir,
			Reason: StartsFile + " does not hold a number",
		}
	}
	return h, nil
}

// CountStart counts the start of a run. Call it after Disk.Open: the count also records that the files of votes exist.
func (d *Dir) CountStart(run string) (*Starts, error) {
	h, err := d.readHistory()
	if err != nil {
		return nil, err
	}
	if len(h.runs) == 0 && d.Exists(commitsFile) { // an older build has run, and has not kept the commit note current
		const durable = true
		if err := d.WriteCommits(nil, durable); err != nil {
			return nil, err
		}
	}
	s := &Starts{dir: d}
	return s, s.store(h.count+1, append(h.runs, Stamp{Run: run, Count: h.count + 1}), maxRuns)
}

// store writes the count and the newest keep runs to the file.
func (s *Starts) store(count uint64, runs []Stamp, keep int) error {
	h := history{count: count, runs: runs[max(len(runs)-keep, 0):]}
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
	return Stamp{Run: h.runs[len(h.runs)-1].Run, Count: h.count}
}

// Upgrading reports whether an older build has used the directory, and no start since then has got as far as Raise.
func (s *Starts) Upgrading() bool {
	h := s.stored.Load()
	// A first run with a count above 1 means that earlier starts kept no list of runs. If the count has risen by only
	// one for each later run, Raise has not been called.
	return h.runs[0].Count > 1 && h.count-h.runs[0].Count == uint64(len(h.runs)-1)
}

// Lacks reports whether this directory has certainly never had a stamp that another node has seen from this node. The
// directory is then an old copy. It does not block.
func (s *Starts) Lacks(seen Stamp) bool {
	h := s.stored.Load()
	// Find the run of this directory to which the count belongs. The stamp is missing if that is another run, or if the
	// count is beyond the newest one. A stamp from before all remembered runs proves nothing.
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
	return env.RefusedByCluster(fmt.Errorf(
		"the cluster has refused this data directory before, because it is an old copy or its node was replaced (%s). "+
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
