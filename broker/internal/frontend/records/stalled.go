package records

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/internal/network/link"
)

const (
	// callPatience is the link.Publisher.Patience of a call with one record. Further calls arrive while it waits.
	callPatience = time.Second
	// streamPatience is that of a call with many records, which reads no more meanwhile. It outlasts an election.
	streamPatience = 4 * time.Second
	// callBytes is about what a call and its connection need besides the record.
	callBytes = 32 << 10
)

// publishingOne returns the context for a call that stores one record. The caller calls leave when the call ends.
// enter is link.Publisher.Enter.
func (s *Service) publishingOne(ctx context.Context, enter func(string, uint32) error) (_ context.Context, leave func()) {
	from := &link.Publisher{Enter: enter, Patience: callPatience, HasRoom: func() bool {
		fewCalls := s.publishing.Load()*callBytes <= s.env.Memory.State.Limit()/4
		return fewCalls && s.env.Memory.Transit.HasRoomToWait()
	}}
	s.publishing.Add(1)
	return link.WithPublisher(ctx, from), func() {
		s.publishing.Add(-1)
		from.Left.Store(true)
	}
}

// publishingMany is publishingOne for a call with any number of records.
func (s *Service) publishingMany(ctx context.Context, enter func(string, uint32) error) (_ context.Context, leave func()) {
	ctx, end := context.WithCancelCause(ctx)
	from := &link.Publisher{Enter: enter, Patience: streamPatience, HasRoom: s.env.Memory.Transit.HasRoomToWait, End: end}
	return link.WithPublisher(ctx, from), func() {
		end(nil)
		from.Left.Store(true)
	}
}
