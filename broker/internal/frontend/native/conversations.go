package native

import (
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/proto/wire"
)

// conversation is what the client has opened under a Corr, the correlation ID in a frame's header: for example a
// *producer, a *subscription, a *fetch or a *request.
type conversation interface {
	// end releases what the conversation holds. It runs on the loop. The session forgets the Corr itself.
	end()
}

// endConversations ends what the client had open. That may be tens of thousands of conversations, so other connections
// have their turns in between. A node that is stopping waits for all of it, so then it is done in one turn.
func (s *session) endConversations() {
	defer s.recoverPanic()
	defer func() {
		if r := recover(); r != nil {
			s.loop.yield(s.endConversations) // after a panic in one conversation, a later turn ends the others
			panic(r)
		}
	}()
	for corr, c := range s.conversations {
		if s.loop.turnOver() && !s.server.Draining.Load() {
			s.loop.yield(s.endConversations)
			return
		}
		delete(s.conversations, corr)
		c.end()
	}
	s.updateMemory()
}

// addConversation registers c under corr, unless corr is in use or too many conversations are open.
func (s *session) addConversation(corr uint32, c conversation) error {
	if err := s.checkCorrFree(corr); err != nil {
		return err
	}
	if len(s.conversations) >= s.server.Config().MaxConversations {
		return &wire.Error{
			Code:  wire.CodeLimit,
			Bits:  wire.ErrorEndsCorr,
			Value: uint64(s.server.Config().MaxConversations),
			Message: fmt.Sprintf("this connection has %d conversations open, limit %d: end some", len(s.conversations),
				s.server.Config().MaxConversations),
		}
	}
	if state := &s.server.Memory.State; len(s.conversations) >= env.FreeConversations && !s.memory.HasRoom() {
		s.server.CountExhausted(state.Full())
		return &wire.Error{
			Code:       wire.CodeOverloaded,
			Bits:       wire.ErrorRetriable | wire.ErrorEndsCorr,
			RetryAfter: time.Second,
			Value:      uint64(state.Limit()),
			Message:    "this node has as many conversations open as its memory allows: end some, or try again later",
		}
	}
	s.conversations[corr] = c
	s.updateMemory()
	return nil
}

// checkCorrFree returns an error if no conversation can begin under corr.
func (s *session) checkCorrFree(corr uint32) error {
	if corr == 0 {
		return &wire.Error{Code: wire.CodeState, Message: "a request needs a Corr of its own, 1 or above"}
	}
	if _, taken := s.conversations[corr]; taken {
		return &wire.Error{
			Code:    wire.CodeState,
			Message: fmt.Sprintf("Corr %d is in use: its conversation has not ended", corr),
		}
	}
	return nil
}

// finish ends the conversation under corr, if there is one.
func (s *session) finish(corr uint32) {
	if c, ok := s.conversations[corr]; ok {
		delete(s.conversations, corr)
		c.end()
		s.updateMemory()
	}
}

// closeFrame serves CLOSE and UNSUBSCRIBE.
func (s *session) closeFrame(f wire.Frame) error {
	s.costly = true // a subscription may have many cursors
	if err := wire.DecodeEmpty(f); err != nil {
		return err
	}
	switch c := s.conversations[f.Corr].(type) {
	case *producer:
		if f.Op == wire.OpClose {
			c.close()
			return nil
		}
	case *subscription:
		if f.Op == wire.OpUnsub {
			s.finish(f.Corr)
			s.out = wire.AppendEmpty(s.output(), wire.OpOK, f.Corr)
			return nil
		}
	case *consumption:
		if f.Op == wire.OpUnsub {
			c.leaving = true
			s.finish(f.Corr)
			s.out = wire.AppendEmpty(s.output(), wire.OpOK, f.Corr)
			return nil
		}
	case *streamWatch:
		if f.Op == wire.OpUnsub {
			s.finish(f.Corr)
			s.out = wire.AppendEmpty(s.output(), wire.OpOK, f.Corr)
			return nil
		}
	case *request:
		if f.Op == wire.OpUnsub && c.subscribe != nil { // the first OK answers SUBSCRIBE, the second UNSUBSCRIBE
			s.finish(f.Corr)
			s.out = wire.AppendEmpty(wire.AppendEmpty(s.output(), wire.OpOK, f.Corr), wire.OpOK, f.Corr)
			return nil
		}
	}
	s.refuseMisplaced(f.Corr, &wire.Error{
		Code:    wire.CodeState,
		Bits:    wire.ErrorEndsCorr,
		Message: fmt.Sprintf("%s on Corr %d: no such conversation is open there", f.Op, f.Corr),
	})
	return nil
}
