package records

import (
	"fmt"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/broker/internal/memory"
	"github.com/tidewire/tidewire/proto/wire"
)

// shares counts the calls that wait for each partition, so that none takes all of a budget. Its leader may be slow, or
// gone without the node knowing yet.
type shares struct {
	memory *memory.Memory

	mu   sync.Mutex          // guards held and the tickets
	held map[partition]share // without zeros
}

type partition struct {
	stream string
	number uint32
}

// share is what calls hold of the budgets, in bytes.
type share struct{ state, transit int64 }

// ticket is the part that one call has in the share of a partition.
type ticket struct {
	shares *shares
	needs  share
	in     partition // zero before enter
	left   bool
}

// ticket is for a call that holds so many bytes of transit. The caller calls leave when the call ends.
func (s *shares) ticket(transit int64) *ticket {
	return &ticket{shares: s, needs: share{memory.CallBytes, transit}}
}

// recordTicket is for a call with one record, which the node holds both encoded and decoded.
func (s *shares) recordTicket(request proto.Message) *ticket {
	return s.ticket(2 * int64(proto.Size(request)))
}

// enter counts the call for a partition, if that has room. A call counts only for its first partition.
func (t *ticket) enter(stream string, number uint32) error {
	s, p := t.shares, partition{stream, number}
	s.mu.Lock()
	defer s.mu.Unlock()
	if t.left || t.in != (partition{}) {
		return nil
	}
	held := s.held[p]
	if !s.memory.State.PartitionMayTake(held.state, t.needs.state) || !s.memory.Transit.PartitionMayTake(held.transit, t.needs.transit) {
		return &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: time.Second, Message: fmt.Sprintf(
			"the requests that wait for partition %d of stream %s have used up its share of this node's memory: "+
				"try again later; if `tidewire why` shows no outage, send fewer at once or raise memory.limit", number, stream)}
	}
	t.in, s.held[p] = p, share{held.state + t.needs.state, held.transit + t.needs.transit}
	return nil
}

func (t *ticket) leave() {
	s := t.shares
	s.mu.Lock()
	defer s.mu.Unlock()
	t.left = true
	if held, entered := s.held[t.in]; held == t.needs {
		delete(s.held, t.in)
	} else if entered {
		s.held[t.in] = share{held.state - t.needs.state, held.transit - t.needs.transit}
	}
}
