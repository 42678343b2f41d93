package ballots

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"sync"
	"sync/atomic"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// The three values that raft stores, with the names that it uses.
const (
	KeyCurrentTerm   = "CurrentTerm"
	keyLastVoteTerm  = "LastVoteTerm"
	keyLastVoteCand  = "LastVoteCand"
	MaxCandidate     = 255
	ballotVersion    = 3
	missingBytes     = 16
	ballotFixedBytes = 1 + 8 + 8 + 8 + 8 + 1 + 4 // without the candidate and the missing position
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Ballot is the term and the vote of a group. They are stored as one record,
// so that a crash can never separate the term of a vote from its candidate:
//
//	Version u8 | Group u64 | Revision u64 | Term u64 | VoteTerm u64 | len u8, Candidate |
//	MissingTerm u64 | MissingIndex u64 | CRC-32C u32
//
// Integers are little-endian. The CRC covers everything before it. Revision counts the writes: of two valid copies, the
// one with the higher revision is newer. MissingTerm and MissingIndex are the position up to which the log may lack
// acknowledged entries (group_doubt.go).
//
// Version 3 means that the two copies are in two files (Files). Version 2 has the same fields, and both copies in one
// file. Version 1 has no MissingTerm and MissingIndex.
type Ballot struct {
	revision  uint64
	Term      uint64
	VoteTerm  uint64 // 0 if the group has never voted and never held an entry from a leader
	Candidate string // "" with a VoteTerm: the group voted for nobody in that term
	// Missing is how far the log reached before it was cut; zero if it lacks nothing.
	Missing rpc.Position
}

func (b Ballot) encode(group uint64) []byte {
	out := make([]byte, 0, ballotFixedBytes+len(b.Candidate)+missingBytes)
	out = append(out, ballotVersion)
	out = rpc.AppendUint64s(out, group, b.revision, b.Term, b.VoteTerm)
	out = append(out, byte(len(b.Candidate)))
	out = append(out, b.Candidate...)
	out = rpc.AppendUint64s(out, uint64(b.Missing.Term), uint64(b.Missing.Index))
	return binary.LittleEndian.AppendUint32(out, crc32.Checksum(out, castagnoli))
}

// decodeBallot decodes the ballot of a group.
func decodeBallot(group uint64, b []byte) (Ballot, error) {
	owner, decoded, err := readBallot(b)
	if err == nil && owner != group {
		return Ballot{}, rpc.Malformed("vote", "it is that of group %d", owner)
	}
	return decoded, err
}

// readBallot decodes the ballot of any group.
//
// Errors: *VersionError if the version is newer than this program reads; ErrFormat.
func readBallot(b []byte) (group uint64, _ Ballot, err error) {
	if len(b) < ballotFixedBytes {
		return 0, Ballot{}, rpc.Malformed("vote", "%d bytes", len(b))
	}
	body := b[:len(b)-4]
	sum := binary.LittleEndian.Uint32(b[len(b)-4:])
	if got := crc32.Checksum(body, castagnoli); got != sum {
		return 0, Ballot{}, rpc.Malformed("vote", "checksum %08x, computed %08x", sum, got)
	}
	if b[0] == 0 || b[0] > ballotVersion {
		return 0, Ballot{}, &rpc.VersionError{What: "vote", Version: b[0], Reads: ballotVersion}
	}
	candidate := body[34:] // after the version, four u64 fields and the candidate's length at b[33]
	missing := rpc.Position{}
	if b[0] > 1 {
		if len(candidate) < missingBytes {
			return 0, Ballot{}, rpc.Malformed("vote", "%d bytes", len(b))
		}
		last := candidate[len(candidate)-missingBytes:]
		candidate = candidate[:len(candidate)-missingBytes]
		missing = rpc.Position{
			Term:  storage.Term(binary.LittleEndian.Uint64(last)),
			Index: storage.Index(binary.LittleEndian.Uint64(last[8:])),
		}
	}
	if int(b[33]) != len(candidate) {
		return 0, Ballot{}, rpc.Malformed("vote", "candidate of %d bytes in a record of %d", b[33], len(b))
	}
	return binary.LittleEndian.Uint64(b[1:]), Ballot{
		revision:  binary.LittleEndian.Uint64(b[9:]),
		Term:      binary.LittleEndian.Uint64(b[17:]),
		VoteTerm:  binary.LittleEndian.Uint64(b[25:]),
		Candidate: string(candidate),
		Missing:   missing,
	}, nil
}

// mergeRecords merges the two stored copies of a ballot into one record of the current version. nil is a copy that does
// not exist. If both copies are bad, the result is bad too, which still shows that the group has voted.
//
// Error: *VersionError if a copy has a newer version than this program reads.
func mergeRecords(first, second []byte) ([]byte, error) {
	group, one, errOne := readBallot(first)
	other, two, errTwo := readBallot(second)
	for _, err := range []error{errOne, errTwo} {
		if _, newer := errors.AsType[*rpc.VersionError](err); newer {
			return nil, err
		}
	}
	switch {
	case errOne != nil && errTwo != nil:
		if first != nil {
			return first, nil
		}
		return second, nil
	case errOne != nil:
		return two.encode(other), nil
	case errTwo != nil:
		return one.encode(group), nil
	}
	return merge(one, two).encode(group), nil
}

// merge merges two good copies of a ballot. Normally it returns the newer
// one, because a crash between the two writes leaves the other copy older.
//
// If the copies were written independently, for example after one file was restored from a backup, they may have two
// different votes for one term. Then merge moves the group to the next term, without a vote, because a node never votes
// in a term below its own.
func merge(one, two Ballot) Ballot {
	older, newer := one, two
	if one.revision > two.revision {
		older, newer = two, one
	}
	// The newer copy is the successor of the older one if nothing went backwards, and if it has not changed a vote that
	// was already given in the same term.
	advances := newer.revision > older.revision && newer.Term >= older.Term && newer.VoteTerm >= older.VoteTerm
	votesAgree := newer.VoteTerm > older.VoteTerm || newer.Candidate == older.Candidate || older.Candidate == ""
	follows := advances && votesAgree
	if older == newer || follows {
		return newer
	}
	next := Ballot{revision: newer.revision + 1, VoteTerm: max(older.VoteTerm, newer.VoteTerm), Missing: newer.Missing}
	next.Term = max(older.Term, newer.Term, next.VoteTerm) + 1
	if next.Missing.Below(older.Missing) {
		next.Missing = older.Missing
	}
	return next
}

// Box stores ballots durably.
type Box interface {
	// Load returns the record of a group, or nil if there is none.
	Load(group uint64) []byte
	// Store stores a record. It returns when the record is durable.
	Store(group uint64, record []byte) error
}

// Stable stores the term and vote of one group (hraft.StableStore). It reads from memory, and skips writes that change
// nothing: NewRaft writes the current term again at each start.
//
// raft stores a vote with two calls: first its term, then its candidate. If these were two durable writes, a crash
// between them would leave the new term beside the candidate of an older vote, and the group would confirm a vote that
// it never gave (hashicorp/raft #661). So Stable keeps the term in memory and writes it together with the candidate.
// Nothing can have left the node in between: raft makes both calls directly after each other on one goroutine, and
// answers the candidate afterwards.
type Stable struct {
	box   Box
	group uint64

	mu              sync.Mutex
	current         Ballot
	exists          bool   // whether anything was ever stored
	pendingVoteTerm uint64 // LastVoteTerm that waits for its candidate; 0 if there is none

	missingCopy atomic.Pointer[rpc.Position] // current.Missing, for readers that must not wait for the disk; nil: zero
}

var _ hraft.StableStore = (*Stable)(nil)

// OpenStable reads the ballot of a group.
func OpenStable(box Box, group uint64) (*Stable, error) {
	s := &Stable{box: box, group: group}
	record := box.Load(group)
	if record == nil {
		return s, nil
	}
	var err error
	s.current, err = decodeBallot(group, record)
	if err != nil {
		return nil, &StableError{Group: group, Reason: "both copies are bad", Cause: err}
	}
	s.exists = true
	s.missingCopy.Store(new(s.current.Missing))
	return s, nil
}

// Voted reports whether the group has ever stored a term or vote. If so, it has had a log.
func (s *Stable) Voted() bool {
	_, exists := s.State()
	return exists
}

// Term returns the highest term of the group so far, or 0 if there is none.
func (s *Stable) Term() uint64 {
	b, _ := s.State()
	return b.Term
}

// updateLocked stores next durably, or changes nothing if that fails.
func (s *Stable) updateLocked(next Ballot) error {
	next.revision = s.current.revision
	if s.exists && next == s.current {
		return nil
	}
	next.revision++
	if err := s.box.Store(s.group, next.encode(s.group)); err != nil {
		return fmt.Errorf("raft: storing term and vote of group %d: %w",
			s.group, &storage.FailedError{Op: "write of term and vote", Err: err})
	}
	s.current = next
	s.exists = true
	s.missingCopy.Store(new(next.Missing))
	return nil
}

// SetUint64 stores the current term. The term of a vote is only kept until Set stores its candidate.
func (s *Stable) SetUint64(key []byte, v uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch string(key) {
	case KeyCurrentTerm:
		next := s.current
		next.Term = v
		return s.updateLocked(next)
	case keyLastVoteTerm:
		s.pendingVoteTerm = v
		return nil
	}
	return fmt.Errorf("raft: unknown stable key %q", key)
}

// Set stores the candidate of a vote together with its term.
func (s *Stable) Set(key, value []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if string(key) != keyLastVoteCand {
		return fmt.Errorf("raft: unknown stable key %q", key)
	}
	if len(value) > MaxCandidate {
		return fmt.Errorf("raft: candidate name of %d bytes, limit %d", len(value), MaxCandidate)
	}
	next := s.current
	next.Candidate = string(value)
	if s.pendingVoteTerm != 0 {
		next.VoteTerm = s.pendingVoteTerm
	}
	if err := s.updateLocked(next); err != nil {
		return err
	}
	s.pendingVoteTerm = 0
	return nil
}

// GetUint64 returns the durable value, or 0 if nothing was stored.
func (s *Stable) GetUint64(key []byte) (uint64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch string(key) {
	case KeyCurrentTerm:
		return s.current.Term, nil
	case keyLastVoteTerm:
		return s.current.VoteTerm, nil
	}
	return 0, fmt.Errorf("raft: unknown stable key %q", key)
}

// Get returns the candidate of the last vote, or nil if there is none.
func (s *Stable) Get(key []byte) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if string(key) != keyLastVoteCand {
		return nil, fmt.Errorf("raft: unknown stable key %q", key)
	}
	if s.current.Candidate == "" {
		return nil, nil
	}
	return []byte(s.current.Candidate), nil
}

// AdvanceTerm raises the term. It never lowers it.
func (s *Stable) AdvanceTerm(term uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if term <= s.current.Term {
		return nil
	}
	next := s.current
	next.Term = term
	return s.updateLocked(next)
}

// State returns the durable ballot, and whether there is one.
func (s *Stable) State() (b Ballot, exists bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current, s.exists
}

// RecordEntries stores that the group holds entries, unless a vote already proves it. It stores a vote for nobody in
// the current term. From then on, an empty log means that entries were lost.
func (s *Stable) RecordEntries() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current.VoteTerm > 0 {
		return nil
	}
	next := s.current
	next.VoteTerm = max(next.Term, 1)
	return s.updateLocked(next)
}

// RecordMissing stores that the log reached end. Call it before the log is cut. If an even higher position is stored,
// that one stays.
func (s *Stable) RecordMissing(end rpc.Position) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := s.current
	if next.Missing.Below(end) {
		next.Missing = end
	}
	return s.updateLocked(next)
}

// NoteTorn stores that the log is about to lose a last write that may have been acknowledged. It is storage.Config.Torn
// for a group that may have other replicas.
func (s *Stable) NoteTorn() error {
	b, exists := s.State()
	if !exists {
		return nil // store nothing, because StartGroup must still see that the ballot is missing
	}
	return s.RecordMissing(rpc.Position{Term: storage.Term(b.Term), Index: rpc.UnknownIndex})
}

// InDoubt reports whether the group has stored that its log may have lost entries.
func (s *Stable) InDoubt() bool { return s.Missing() != rpc.Position{} }

// ClearMissing clears the stored position.
func (s *Stable) ClearMissing() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := s.current
	if next.Missing == (rpc.Position{}) {
		return nil
	}
	next.Missing = rpc.Position{}
	return s.updateLocked(next)
}

// Missing returns how far the log reached before it was cut, or zero if it lacks nothing. It does not wait for a
// write, so a node whose disk hangs can report that.
func (s *Stable) Missing() rpc.Position {
	if p := s.missingCopy.Load(); p != nil {
		return *p
	}
	return rpc.Position{}
}
