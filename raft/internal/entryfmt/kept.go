package entryfmt

import (
	"iter"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// A partition that removes single records, by compaction or erasure, rewrites its settled entries
// (storage.Log.Rewrite). A "kept" entry is what remains of such an entry. It has no full header and no descriptors,
// because raft never sees it again:
//
//	Version u8 = 2 | Kind u8 = 4 | Batches u32 | the batches, back to back
//
// A batch that lost some of its records has AttrFiltered. An entry that lost whole batches in its middle becomes
// several parts. So the batches of each part have consecutive offsets.
const (
	KeptVersion     = 2
	KindKept        = 4
	KeptHeaderBytes = 6
)

func isKept(payload []byte) bool {
	return len(payload) >= KeptHeaderBytes && payload[0] == KeptVersion && payload[1] == KindKept
}

// keptDescriptors describes the batches of a part of an entry. Their producers are unknown.
func keptDescriptors(e storage.Entry) (iter.Seq[Descriptor], error) {
	var all []Descriptor
	offset := e.Base
	for rest := e.Payload[KeptHeaderBytes:]; len(rest) > 0; {
		b, err := wire.ParseBatch(rest)
		if err != nil {
			return nil, rpc.Malformed("entry", "batch at offset %d: %v", offset, err)
		}
		all = append(all, Descriptor{Sequence: b.Sequence, Count: b.Span, Offset: offset})
		offset += storage.Offset(b.Span)
		rest = rest[len(b.Bytes):]
	}
	if offset != e.Base+storage.Offset(e.Records) || len(all) != BatchCount(e) {
		return nil, rpc.Malformed("entry", "%d batches with %d offsets, but the log says %d",
			len(all), offset-e.Base, e.Records)
	}
	return func(yield func(Descriptor) bool) {
		for _, d := range all {
			if !yield(d) {
				return
			}
		}
	}, nil
}
