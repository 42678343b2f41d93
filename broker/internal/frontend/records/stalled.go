package records

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/internal/network/link"
)

// This file bounds how long, and with how much memory, a call waits for a partition that takes no records.

const (
	// singleStallTimeout is how long a call with one record waits for such a partition (link.Publisher.Patience). It is
	// short, because further calls arrive while it waits.
	singleStallTimeout = time.Second
	// streamStallTimeout is the same for a call with many records, which reads no more records meanwhile. It outlasts an
	// election.
	streamStallTimeout = 4 * time.Second
	// callBytes is about how many bytes a call and its connection need besides the record.
	callBytes = 32 << 10
)

// publishingOne returns the context for a call that stores one record. The caller calls leave when the call ends.
// enter is called with each partition that the call is about to wait for, and can refuse that; see ticket.enter.
func (s *Service) publishingOne(ctx context.Context, enter func(string, uint32) error) (_ context.Context, leave func()) {
	from := &link.Publisher{
		Enter:    enter,
		Patience: singleStallTimeout,
		HasRoom: func() bool {
			fewCalls := s.publishing.Load()*callBytes <= s.env.Memory.State.Limit()/4
			return fewCalls && s.env.Memory.Transit.HasRoomToWait()
		},
	}
	s.publishing.Add(1)
	return link.WithPublisher(ctx, from), func() {
		s.publishing.Add(-1)
		from.Left.Store(true)
	}
}

// publishingMany returns the context for a call that stores any number of records. enter and leave are as in
// publishingOne.
func (s *Service) publishingMany(ctx context.Context, enter func(string, uint32) error) (_ context.Context, leave func()) {
	ctx, end := context.WithCancelCause(ctx)
	from := &link.Publisher{
		Enter:    enter,
		Patience: streamStallTimeout,
		HasRoom:  s.env.Memory.Transit.HasRoomToWait,
		End:      end,
	}
	return link.WithPublisher(ctx, from), func() {
		end(nil)
		from.Left.Store(true)
	}
}
