package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"strconv"

	"github.com/tidewire/tidewire/broker/internal/base"
	"github.com/tidewire/tidewire/internal/explain"
)

const StartsFile = "starts" // holds the count of CountStart, a number of 20 digits

// CountStart adds one to the count of the node's starts, durably, and returns the new count. An older copy of the data has a lower count,
// so other nodes notice it. Call it after Disk.Open: the count also records that the files of votes exist.
func (d *Dir) CountStart() (uint64, error) {
	count := uint64(0)
	b, err := readAll(d.Fs, StartsFile)
	switch {
	case err == nil:
		if count, err = strconv.ParseUint(string(b[:min(len(b), 20)]), 10, 64); err != nil {
			return 0, &base.DataDirError{ID: explain.DataDirDamaged, Dir: d.Dir, Reason: StartsFile + " does not hold a number: put it back from a copy"}
		}
	case !errors.Is(err, fs.ErrNotExist):
		return 0, err
	}
	count++
	return count, d.Replace(StartsFile, fmt.Appendf(nil, "%020d\n", count))
}

// UncountStart takes back a start that the cluster refused. Otherwise an old copy of the data would have a count that is high enough after
// some attempts.
func (d *Dir) UncountStart(count uint64) error {
	return d.Replace(StartsFile, fmt.Appendf(nil, "%020d\n", count-1))
}
