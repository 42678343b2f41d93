package rpc

import hraft "github.com/hashicorp/raft"

// MaxAppendBytes is about how much payload one request carries, but at least one entry. For a follower that lags far
// behind, each group needs that much memory on both nodes.
const MaxAppendBytes = 1 << 20

// NearAppends is the depth of the pipeline to a near follower. With less, the slower follower would always be one
// sync behind. With more, it would get many small appends instead of a few large ones.
const NearAppends = 2

// IsHeartbeat reports whether req is a heartbeat: raft's heartbeat goroutine sets only header, term and leader.
func IsHeartbeat(req *hraft.AppendEntriesRequest) bool {
	return len(req.Entries) == 0 && req.PrevLogEntry == 0 && req.LeaderCommitIndex == 0
}

// LastOf returns the index and term of the last entry that a request covers.
func LastOf(req *hraft.AppendEntriesRequest) (index, term uint64) {
	if n := len(req.Entries); n > 0 {
		return req.Entries[n-1].Index, req.Entries[n-1].Term
	}
	return req.PrevLogEntry, req.PrevLogTerm
}

// PayloadBytes returns the size of the payloads of entries.
func PayloadBytes(entries []*hraft.Log) (n int) {
	for _, l := range entries {
		n += len(l.Data)
	}
	return n
}
