package raft

import (
	"bytes"
	"cmp"
	"fmt"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// smallEntryBytes is the size up to which an entry is added to a request that already exceeds rpc.MaxAppendBytes.
const smallEntryBytes = 16 << 10

// load reads the payload of the entries (see logStore.GetLog) and removes the entries that exceed rpc.MaxAppendBytes.
// raft counts only the remaining ones, and sends the others next. Small entries stay in the same request as the records
// before them, because a replica with a full disk accepts records only together with an entry that frees space.
func (t *transport) load(req *hraft.AppendEntriesRequest) error {
	size := 0
	for i, l := range req.Entries {
		var err error
		if l.Type == hraft.LogCommand && l.Data == nil {
			l.Data, err = t.payload(l)
		}
		size += len(l.Data)
		fits := i == 0 || size <= rpc.MaxAppendBytes || len(l.Data) <= smallEntryBytes
		if err == nil && fits {
			continue
		}
		// Only an unreadable first entry is an error. A later one ends the request, and comes first in the next.
		if i == 0 {
			return err
		}
		clear(req.Entries[i:])
		req.Entries = req.Entries[:i]
		return nil
	}
	return nil
}

// payload reads the payload of one entry; nil if it is lost. If this replica no longer leads, the log may already
// have a different entry at that index.
func (t *transport) payload(l *hraft.Log) ([]byte, error) {
	e, err := t.group.logs.entry(storage.Index(l.Index))
	if err == nil && uint64(e.Term) != l.Term {
		err = fmt.Errorf("%w: entry %d of term %d", storage.ErrNotFound, l.Index, l.Term)
	}
	return e.Payload, err
}

// loadNext gives req the entries that follow its previous entry, up to last. They have at most size bytes, unless there
// is only one. It stops before an entry that cannot be read, and fails if that is the first.
func (g *Group) loadNext(req *hraft.AppendEntriesRequest, last storage.Index, size int) (err error) {
	from := storage.Index(req.PrevLogEntry) + 1
	inMemory := g.nearEnd(from, last) // a guess: the log keeps its newest entries in memory
	// add appends e to the request, and counts size down to the bytes that are left.
	add := func(e storage.Entry) error {
		size -= len(e.Payload)
		if size < 0 && len(req.Entries) > 0 {
			return errEnough
		}
		if !inMemory { // Scan reuses its buffer
			e.Payload = bytes.Clone(e.Payload)
		}
		req.Entries = append(req.Entries, &hraft.Log{
			Index: uint64(e.Index),
			Term:  uint64(e.Term),
			Type:  hraft.LogType(e.Type),
			Data:  e.Payload,
		})
		if size < len(e.Payload) { // the next entry would probably be read in vain
			return errEnough
		}
		return nil
	}
	last = min(last, from+rpc.MaxAppendEntries-1)
	if inMemory {
		for i := from; i <= last && err == nil; i++ {
			var e storage.Entry
			e, err = g.cfg.Log.Entry(i)
			if err == nil {
				err = add(e)
			}
		}
	} else {
		err = g.cfg.Log.Scan(from, last, add)
	}
	switch {
	case g.cfg.Stable.Term() != req.Term: // the next leader may have replaced entries
		return g.notLeader()
	case len(req.Entries) == 0:
		return cmp.Or(err, storage.ErrNotFound)
	}
	return g.Failed()
}
