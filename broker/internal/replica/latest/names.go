package latest

import "github.com/tidewire/tidewire/proto/wire"

// assumedSubjectBytes is the assumed length of a subject that the directory has loaded from hints, which hold only
// digests.
const assumedSubjectBytes = 32

// nameStats counts the records that have added a key to the directory. The directory has only digests, so these counts
// are the basis for an estimate of the memory that the subjects need elsewhere (Config.Subjects).
type nameStats struct {
	keyed    int64 // records with a key
	subjects int64 // records without a key, which are kept under their subject
	bytes    int64 // the total length of those subjects
}

func (n *nameStats) add(r *wire.Record) {
	if r.HasKey() {
		n.keyed++
		return
	}
	n.subjects++
	n.bytes += int64(len(r.Subject))
}

// estimate returns about how many of the directory's keys are subjects, and their total length. If most records have a
// key, it assumes that all do, and otherwise that none does.
func (n *nameStats) estimate(keys int64) (subjects, bytes int64) {
	switch {
	case n.keyed > n.subjects:
		return 0, 0
	case keys >= n.subjects:
		return keys, n.bytes + (keys-n.subjects)*assumedSubjectBytes
	}
	return keys, keys * (n.bytes / n.subjects)
}
