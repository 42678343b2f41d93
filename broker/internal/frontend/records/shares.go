package records

import (
	"fmt"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// maxSilence is how long a partition may be silent and still count as busy rather than down.
const maxSilence = 400 * time.Millisecond

// shares limits how much of the node's memory the calls that wait for one partition may hold. Otherwise one partition
// that does not answer could use up a whole budget: its leader may be gone without the node knowing yet.
type shares struct {
	memory *memory.Memory

	mu   sync.Mutex          // guards held, the shares and the tickets
	held map[shareKey]*share // only those with calls
}

// shareKey identifies a share. Reads and publishes have separate shares, or long polls would keep out the publish that
// they wait for.
type shareKey struct {
	stream string
	number uint32
	action auth.Action
}

// share is how many bytes of the budgets the calls for one partition hold.
type share struct {
	state, transit int64         // in the budgets State and Transit
	delayed        int64         // the transit bytes of the calls that have had to wait since the partition's last answer
	silentSince    time.Time     // when the partition last answered, or when the share was created
	nextAnswer     chan struct{} // closed at the next answer; nil if no call has waited for it
}

// ticket is the part that one call has in the share of a partition.
type ticket struct {
	shares    *shares
	action    auth.Action
	transit   int64
	partition shareKey // zero before enter
	ended     bool
}

// ticket returns the ticket of a call that holds this many bytes of the transit budget. The caller calls leave when the
// call ends.
func (s *shares) ticket(action auth.Action, transit int64) *ticket {
	return &ticket{shares: s, action: action, transit: transit}
}

// recordTicket returns the ticket of a call with one record, which the node holds both encoded and decoded.
func (s *shares) recordTicket(action auth.Action, request proto.Message) *ticket {
	size := int64(proto.Size(request))
	if size >= memory.LargeBytes { // a large record is charged to another budget
		size = 0
	}
	return s.ticket(action, 2*size)
}

// enter counts the call for a partition. A call beyond the share first waits, for at most maxSilence, until the
// partition answers another one. A call counts only for its first partition.
func (t *ticket) enter(stream string, number uint32) error {
	key := shareKey{stream: stream, number: number, action: t.action}
	answer, timeout := t.take(key, notAnswered)
	if answer == nil {
		return nil
	}
	select {
	case <-answer:
		// The partition answers, so it is busy and not down. The call may exceed the share.
		t.take(key, justAnswered)
		return nil
	case <-time.After(timeout):
	}
	about := wire.About{Stream: stream, Partition: number, HasPartition: true}
	return &wire.Error{
		Code:       wire.CodeOverloaded,
		Bits:       wire.ErrorRetriable,
		RetryAfter: time.Second,
		About:      about,
		Message: fmt.Sprintf(
			"the requests that wait for partition %d of stream %s have used up its share of this node's memory: "+
				"try again later; if `tidewire why` shows no outage, send fewer at once or raise memory.limit", number,
			stream),
	}
}

// The values of take's argument answered.
const (
	notAnswered  = false
	justAnswered = true
)

// take counts the call if it fits into the share, or if the partition has just answered. Otherwise it returns a channel
// that the partition's next answer closes, and how long to wait for that.
func (t *ticket) take(key shareKey, answered bool) (answer <-chan struct{}, timeout time.Duration) {
	s := t.shares
	s.mu.Lock()
	defer s.mu.Unlock()
	if t.ended || t.partition != (shareKey{}) {
		return nil, 0 // the call is over, or is counted already
	}
	held := s.held[key]
	if held == nil {
		held = &share{silentSince: time.Now()}
		s.held[key] = held
	}
	fits := s.memory.State.PartitionMayTake(held.state, memory.CallBytes) &&
		s.memory.Transit.PartitionMayTake(held.transit, t.transit)
	if fits || answered {
		t.partition = key
		held.state += memory.CallBytes
		held.transit += t.transit
		return nil, 0
	}
	if held.nextAnswer == nil {
		held.nextAnswer = make(chan struct{})
	}
	// Calls that wait hold memory too, so this one is refused at once if they hold too much. The tickets are estimates,
	// which cannot exceed what the budget really has in use.
	holding := min(held.transit+held.delayed, s.memory.Transit.Used())
	if !s.memory.Transit.LeavesRoom(holding) {
		return held.nextAnswer, 0
	}
	held.delayed += t.transit
	// The wait is counted from the partition's last answer. Once the partition has been silent for maxSilence, calls
	// beyond the share are refused at once.
	return held.nextAnswer, maxSilence - time.Since(held.silentSince)
}

// leave gives the call's part of the share back. answered is false if the call was cancelled or timed out.
func (t *ticket) leave(answered bool) {
	s := t.shares
	s.mu.Lock()
	defer s.mu.Unlock()
	t.ended = true
	held := s.held[t.partition]
	if held == nil {
		return // the call has never entered a share
	}
	if answered {
		if held.nextAnswer != nil {
			close(held.nextAnswer)
		}
		held.nextAnswer = nil
		held.delayed = 0
		held.silentSince = time.Now()
	}
	held.state -= memory.CallBytes
	held.transit -= t.transit
	if held.state == 0 {
		// Every call holds CallBytes of state, so this was the last call.
		delete(s.held, t.partition)
	}
}
