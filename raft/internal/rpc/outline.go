package rpc

import (
	"crypto/sha256"
	"slices"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/storage"
)

// EntryHeaderBytes is the size of the header of a partition's entry. The batches begin after it.
const EntryHeaderBytes = 46

// OutlineRequest is an append without the batches of its entries. A new replica takes these from a backup instead, and
// checks them against Sum (group_seed.go).
type OutlineRequest struct {
	From, To storage.Offset              // the offsets of the batches
	Sum      [sha256.Size]byte           // of all batches, back to back
	Cuts     []uint32                    // for each entry, how many bytes are missing after its header
	Rest     *hraft.AppendEntriesRequest // the append, without the batches
}

// OutlineResponse answers an OutlineRequest.
type OutlineResponse struct {
	// Resume is 0 if raft got the append. Otherwise the leader must send whole appends, until their records begin at
	// this offset or later.
	Resume   storage.Offset
	Appended hraft.AppendEntriesResponse
}

// Size returns how many bytes of batches the outline lacks.
func (o *OutlineRequest) Size() (n int) {
	for _, cut := range o.Cuts {
		n += int(cut)
	}
	return n
}

// valid reports whether the cuts fit the entries.
func (o *OutlineRequest) valid() bool {
	if len(o.Cuts) != len(o.Rest.Entries) || o.From >= o.To {
		return false
	}
	size := uint64(0)
	for i, cut := range o.Cuts {
		size += uint64(cut)
		if cut > 0 && len(o.Rest.Entries[i].Data) < EntryHeaderBytes {
			return false
		}
	}
	return size <= maxMessageBytes
}

// Fill returns the append with its batches. It copies them, because the log keeps the payload of each entry.
//
// Error: ErrSeedDiffers.
func (o *OutlineRequest) Fill(batches []byte) (*hraft.AppendEntriesRequest, error) {
	if len(batches) != o.Size() || sha256.Sum256(batches) != o.Sum {
		return nil, ErrSeedDiffers
	}
	req := *o.Rest
	req.Entries = slices.Clone(req.Entries)
	for i, cut := range o.Cuts {
		if cut > 0 {
			l := *req.Entries[i]
			l.Data = slices.Concat(l.Data[:EntryHeaderBytes], batches[:cut], l.Data[EntryHeaderBytes:])
			req.Entries[i] = &l
			batches = batches[cut:]
		}
	}
	return &req, nil
}
