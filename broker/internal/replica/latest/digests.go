package latest

import "slices"

// Digest returns the hash that identifies a key in Digests, Offsets and Valued.
func Digest(key []byte) []byte {
	d := digestOf(key, nil)
	return d[:]
}

// Digests returns the digests of the keys whose newest record is below an offset, and that have at least the given
// number of records.
func (k *Keeper) Digests(below uint64, records int) ([][]byte, error) {
	dir, err := k.advance()
	if err != nil {
		return nil, err
	}
	start := k.part.LogStart()
	return dir.digests(func(key digest, p place) bool {
		return p.offset() >= start && uint64(p.offset()) < below && 1+len(dir.older[key]) >= records
	}), nil
}

// Offsets returns the offsets of the records of each key, the newest first.
func (k *Keeper) Offsets(digests [][]byte) ([][]uint64, error) {
	dir, err := k.advance()
	if err != nil {
		return nil, err
	}
	all := make([][]uint64, len(digests))
	for i, d := range digests {
		for _, p := range dir.get(digestFrom(d)) {
			all[i] = append(all[i], uint64(p.offset()))
		}
	}
	return all, nil
}

// digests returns the digests of the keys for which wanted returns true. It calls wanted with the lock held, and
// releases the lock every eachStep keys to let writers in.
func (d *directory) digests(wanted func(key digest, newest place) bool) (digests [][]byte) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	n := 0
	for key, p := range d.newest {
		if wanted(key, p) {
			digests = append(digests, slices.Clone(key[:]))
		}
		n++
		if n%eachStep == 0 {
			d.mu.RUnlock()
			d.mu.RLock()
		}
	}
	return digests
}
