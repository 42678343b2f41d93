package rpc

import (
	"cmp"
	"math"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/storage"
)

// ServerID identifies a server in a group's configuration by node and incarnation, for example "3.1". It also serves as
// the address. The Transport knows where the server currently is; the Raft log does not.
type ServerID string

// Member is one server of a group's configuration.
type Member struct {
	Server ServerID
	Voter  bool // false for a learner, which has the data but no vote
	// Only the leader knows these: the last entry that the server has acknowledged in this term, and when it last
	// answered.
	Matched storage.Index
	Contact time.Time
}

// Position is where a log ends. Positions are ordered as Raft compares logs (§5.4.1).
type Position struct {
	Term  storage.Term
	Index storage.Index
}

// Below reports whether p comes before q.
func (p Position) Below(q Position) bool {
	return cmp.Or(cmp.Compare(p.Term, q.Term), cmp.Compare(p.Index, q.Index)) < 0
}

// UnknownIndex is the index of a position above every end that the log can have had in the term.
const UnknownIndex = math.MaxUint64

// ConfirmRequest asks the leader to commit a barrier, and up to which index a replica must apply the log to have
// everything before it.
type ConfirmRequest struct{}

// ConfirmResponse answers a ConfirmRequest.
type ConfirmResponse struct{ Applied storage.Index }

// ReadIndexRequest asks the leader for a read index. The answer is a ConfirmResponse.
type ReadIndexRequest struct{}

// ForwardRequest carries Data to GroupConfig.Forwarded on the leader.
type ForwardRequest struct{ Data []byte }

// ForwardResponse means that Forwarded succeeded.
type ForwardResponse struct{}

// RestRequest asks a follower to rest if it has the leader's whole log, and knows that it is committed.
type RestRequest struct {
	hraft.RPCHeader
	Term, Last uint64
}

// Heartbeat returns a heartbeat of the leader that asked for the rest.
func (r *RestRequest) Heartbeat() *hraft.AppendEntriesRequest {
	return &hraft.AppendEntriesRequest{RPCHeader: r.RPCHeader, Term: r.Term}
}

// SurveyRequest asks a replica about its log, and for its entries [From, To), committed or not. It needs no leader.
type SurveyRequest struct {
	From, To storage.Index
	Snapshot bool // send a snapshot that covers these entries, if the replica has applied them
}

// SurveyResponse answers a SurveyRequest.
type SurveyResponse struct {
	End       Position
	After     Position // the first readable entry from SurveyRequest.To on, or else End
	First     storage.Index
	Committed storage.Index
	Applied   storage.Index

	Start, Settled storage.Offset // as in storage.Bounds

	Leads bool // the replica is the leader
	Doubt bool // the log may lack entries that the replica has acknowledged
	Torn  bool // the reason is a torn or corrupt last write
	Fresh bool // the replica is empty or still being added

	Members  []Member // the newest configuration that the replica can read
	Snapshot []byte
	Remains  storage.Remains // of the first entry, if that is corrupt

	// EntriesResponse has the requested entries. Entries that the replica knows to be lost everywhere are sent as
	// commands without payload, and never in one answer with good entries.
	EntriesResponse
}

// List returns the entries of the answer. Their payload aliases it. The caller has checked them with EachEntry.
func (a *SurveyResponse) List() (entries []storage.Entry) {
	_ = EachEntry(a.Entries, func(e storage.Entry) error {
		entries = append(entries, e)
		return nil
	})
	return entries
}

// LedRequest asks a replica where its log ended when it stepped down as the leader of a term.
type LedRequest struct{ Term storage.Term }

// LedResponse answers a LedRequest. Last is 0 if the replica cannot vouch for that.
type LedResponse struct{ Last storage.Index }

// RoleRequest tells the other node what a connection is for.
type RoleRequest struct{ Data bool }

// carriesData reports whether a request or its answer may be large.
func carriesData(group uint64, request any) bool {
	switch r := request.(type) {
	case *hraft.AppendEntriesRequest:
		return len(r.Entries) > 0 && !IsCatalog(group)
	case *SurveyRequest:
		return r.From < r.To || r.Snapshot
	case *OutlineRequest, *hraft.InstallSnapshotRequest, *InstallRecordsRequest, *RecordsRequest, *SizedRecordsRequest:
		return true
	}
	return false
}
