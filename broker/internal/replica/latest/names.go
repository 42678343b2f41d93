package latest

import "github.com/tidewire/tidewire/proto/wire"

// usualSubject is the assumed length of a subject that the directory has from hints, which hold only digests.
const usualSubject = 32

// names measures the records that have added a key to the directory.
type names struct {
	keyed           int64 // records with a key
	subjects, bytes int64 // the others, and the length of their subjects
}

func (n *names) add(r *wire.Record) {
	if r.HasKey() {
		n.keyed++
		return
	}
	n.subjects++
	n.bytes += int64(len(r.Subject))
}

// among estimates how many of the directory's keys are subjects, and their total length.
func (n *names) among(keys int64) (subjects, bytes int64) {
	switch {
	case n.keyed > n.subjects:
		return 0, 0
	case keys >= n.subjects:
		return keys, n.bytes + (keys-n.subjects)*usualSubject
	}
	return keys, keys * (n.bytes / n.subjects)
}
