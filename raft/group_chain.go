package raft

import (
	"errors"
	"fmt"
	"math"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/entryfmt"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// chain identifies the last valid data entry: its term and its number in that term. The next data entry must follow it
// to get offsets (see "Void entries" in the package comment).
type chain struct {
	term   storage.Term
	number uint64
}

// unknownNumber is the number of the chain after a lost entry.
const unknownNumber = math.MaxUint64

// next returns the Number that the next data entry of this term must follow.
func (c chain) next(term storage.Term) uint64 {
	if c.term == term {
		return c.number
	}
	return 0 // each term starts its chain at 0
}

// accepts reports whether an entry with this header, stored in this term, is valid.
func (c chain) accepts(term storage.Term, h entryfmt.Header) bool {
	return h.Kind.HasRecords() && h.Term == term && h.Follows == c.next(term)
}

// entryRule decides how many records an entry holds. It gives the same results
// on every replica, because all replicas store the entries in the same order.
type entryRule interface {
	// evaluate returns how many records the entry holds, its time in Unix ms, and the chain after it. c and end are the
	// chain and the log's end offset before the entry.
	evaluate(
		c chain, end storage.Offset, term storage.Term, payload []byte,
	) (records uint32, ms int64, after chain, err error)
	// chainAfter returns the chain after a valid entry with this payload. Errors: errKeepsChain; ErrFormat.
	chainAfter(term storage.Term, payload []byte) (chain, error)
	// fromClient reports whether clients caused the entry: it holds their records, or what they did with
	// records (a control entry). A replica without room on its disk refuses such entries.
	fromClient(payload []byte) bool
}

// commandRule is the rule for the catalog and other ordinary state machines. Each
// command counts as one record, so that their logs can be trimmed by offset too.
type commandRule struct{}

func (commandRule) evaluate(
	c chain, _ storage.Offset, _ storage.Term, _ []byte,
) (records uint32, ms int64, after chain, err error) {
	return 1, 0, c, nil
}

func (commandRule) chainAfter(storage.Term, []byte) (chain, error) { return chain{}, nil }

func (commandRule) fromClient([]byte) bool { return false }

// errKeepsChain means that an entry has records, but the chain after it is the one before it.
var errKeepsChain = errors.New("raft: the entry does not change the chain")

// partitionRule is the rule for partitions.
type partitionRule struct{}

func (partitionRule) evaluate(
	c chain, end storage.Offset, term storage.Term, payload []byte,
) (records uint32, ms int64, after chain, err error) {
	h, err := entryfmt.Parse(payload)
	if err != nil {
		return 0, 0, c, err
	}
	if h.Kind == entryfmt.KindRestored {
		// A restored entry names its first offset in Number, and is void anywhere else.
		if storage.Offset(h.Number) != end {
			return 0, 0, c, nil
		}
		return h.Records, h.Time, c, nil
	}
	if !c.accepts(term, h) {
		// The entry is void, or it is a control entry. Neither gets a time. A void
		// entry is proposed again, and times in the log must never go backwards.
		return 0, 0, c, nil
	}
	return h.Records, h.Time, chain{term: term, number: h.Number}, nil
}

func (partitionRule) chainAfter(term storage.Term, payload []byte) (chain, error) {
	h, err := entryfmt.ParseHeader(payload)
	if err == nil && h.Kind == entryfmt.KindRestored {
		return chain{}, errKeepsChain
	}
	if err == nil && !h.Kind.HasRecords() {
		err = rpc.Malformed("entry", "kind %d holds no records", h.Kind)
	}
	if err != nil {
		return chain{}, err
	}
	return chain{term: term, number: h.Number}, nil
}

func (partitionRule) fromClient(payload []byte) bool {
	h, err := entryfmt.ParseHeader(payload)
	return err == nil && h.Kind != entryfmt.KindLogStart
}

// rebuildChain finds the chain after the last entry of the log. It walks back to the last valid entry. If it finds none
// from index from on, it returns known, which is the chain before that index.
//
// If it meets a corrupt entry first, the chain is unknown. It then returns in unknownUpTo the highest term that the
// corrupt entry can have: data entries of terms up to that one cannot be checked. A group that elects a new leader can
// still continue, because the chain starts again with each term.
func rebuildChain(
	log entryReader, rule entryRule, b storage.Bounds, from storage.Index, known chain,
) (c chain, unknownUpTo storage.Term, err error) {
	highestTerm := b.LastTerm
	for i := b.Last; i >= from; i-- {
		h, err := log.Header(i)
		if errors.Is(err, storage.ErrCorrupt) {
			return chain{}, highestTerm, nil
		}
		if err != nil {
			return chain{}, 0, err
		}
		// A no-op is the first entry of its term, so all entries before it have lower terms.
		if hraft.LogType(h.Type) == hraft.LogNoop {
			highestTerm = h.Term - 1
		}
		if hraft.LogType(h.Type) != hraft.LogCommand || h.Records == 0 {
			continue // only an entry with records can have advanced the chain
		}
		e, err := log.Entry(i)
		if errors.Is(err, storage.ErrCorrupt) {
			return chain{}, highestTerm, nil
		}
		if err != nil {
			return chain{}, 0, err
		}
		c, err = rule.chainAfter(e.Term, e.Payload)
		if errors.Is(err, errKeepsChain) {
			continue
		}
		if err != nil {
			return chain{}, 0, fmt.Errorf("raft: index %d, which holds %d records: %w", i, h.Records, err)
		}
		return c, 0, nil
	}
	// The snapshot was taken after a lost entry, and does not know the chain either.
	if known.number == unknownNumber {
		return chain{}, highestTerm, nil
	}
	return known, 0, nil
}

// entryReader has the methods of *storage.Log that rebuildChain uses.
type entryReader interface {
	Header(storage.Index) (storage.Entry, error)
	Entry(storage.Index) (storage.Entry, error)
}
