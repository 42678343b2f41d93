package cluster

import "slices"

// PartitionOf returns the stream of a Raft group, and the number of the partition. The stream is nil if it was purged.
func (s *State) PartitionOf(group uint64) (st *Stream, number int) {
	if st, _ = s.partition(group); st == nil {
		return nil, 0
	}
	return st, slices.IndexFunc(st.Partitions, func(p Partition) bool { return p.Group == group })
}
