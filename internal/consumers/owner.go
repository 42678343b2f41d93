package consumers

import (
	"cmp"
	"hash/fnv"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// Owners returns which member of a consumer group reads each partition: members[Owners(…)[i]] reads partitions[i].
// Every node gets the same answer from the same lists. Their order does not matter. members must not be empty.
//
// Each member gets as many partitions as the others, or one more. When a member joins or leaves, few partitions move
// between the others. This is rendezvous hashing with bounded load: a partition goes to the member with the highest
// hash of both, among those that have room.
func Owners(members []string, partitions []wire.PartitionRef) []int {
	hashes := make([]uint64, len(members))
	byName := make([]int, len(members))
	for i, m := range members {
		h := fnv.New64a()
		_, _ = h.Write([]byte(m))
		hashes[i] = h.Sum64()
		byName[i] = i
	}
	slices.SortFunc(byName, func(a, b int) int { return cmp.Compare(members[a], members[b]) })
	order := make([]int, len(partitions))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(a, b int) int {
		return cmp.Or(cmp.Compare(partitions[a].Stream, partitions[b].Stream),
			cmp.Compare(partitions[a].Partition, partitions[b].Partition))
	})
	share := len(partitions) / len(members)
	more := len(partitions) % len(members) // how many members may still get share+1 partitions
	owners := make([]int, len(partitions))
	has := make([]int, len(members)) // how many partitions each member has so far
	for _, p := range order {
		best := -1
		most := uint64(0)
		for _, m := range byName {
			getsNoExtra := has[m] == share && more == 0
			if has[m] > share || getsNoExtra {
				continue
			}
			h := mix(hashes[m] ^ mix(partitions[p].Stream<<32^uint64(partitions[p].Partition)))
			if best < 0 || h > most {
				best = m
				most = h
			}
		}
		owners[p] = best
		if has[best] == share {
			more--
		}
		has[best]++
	}
	return owners
}

// mix spreads the bits of x over all bits (the last step of SplitMix64, Steele et al., 2014).
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
