package raft

import (
	"hash/maphash"

	"github.com/tidewire/tidewire/proto/wire"
)

// idIndex finds the slot of an id in the ring of an idWindow. It is a hash table with linear probing, twice as long as
// the ring. A map would repeat the ids, and miss the CPU's cache several times for each record.
//
// A cell has the hash of an id in its upper half, and the slot plus 1 in its lower half. 0 is an empty cell.
type idIndex []uint64

// idSeed keeps clients from choosing ids that collide.
var idSeed = maphash.MakeSeed()

func hashID(id wire.ID) uint32 { return uint32(maphash.Comparable(idSeed, id)) }

// locate returns the cell that has an id, or the empty cell that would get it.
func (x idIndex) locate(ring []storedID, id wire.ID, hash uint32) uint32 {
	mask := uint32(len(x) - 1)
	i := hash & mask
	for x[i] != 0 && (uint32(x[i]>>32) != hash || ring[uint32(x[i])-1].id != id) {
		i = (i + 1) & mask
	}
	return i
}

func (x idIndex) find(ring []storedID, id wire.ID) (slot uint32, ok bool) {
	if len(x) == 0 {
		return 0, false
	}
	cell := x[x.locate(ring, id, hashID(id))]
	return uint32(cell) - 1, cell != 0
}

// put maps the id in a slot to that slot, replacing any earlier slot of the id.
func (x idIndex) put(ring []storedID, slot uint32) {
	hash := hashID(ring[slot].id)
	x[x.locate(ring, ring[slot].id, hash)] = uint64(hash)<<32 | uint64(slot+1)
}

// remove removes the id of a slot, unless it was stored again in another slot.
func (x idIndex) remove(ring []storedID, slot uint32) {
	hole := x.locate(ring, ring[slot].id, hashID(ring[slot].id))
	if uint32(x[hole]) != slot+1 {
		return
	}
	// Move up the cells that a search would not find beyond the hole (Knuth, TAOCP 6.4, Algorithm R).
	mask := uint32(len(x) - 1)
	for i := (hole + 1) & mask; x[i] != 0; i = (i + 1) & mask {
		if home := uint32(x[i] >> 32); (i-home)&mask >= (i-hole)&mask {
			x[hole] = x[i]
			hole = i
		}
	}
	x[hole] = 0
}
