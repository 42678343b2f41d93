package nats

import "sync"

// room counts the messages on their way to a stream that refuses new ones when it is full.
type room struct {
	mu       sync.Mutex
	inFlight int64
	bytes    int64 // of those messages
}

// refusesNew reports whether the stream keeps what it has when it is full.
func (c *streamConfig) refusesNew() bool {
	return c.Discard == "new" && (c.MaxMsgs >= 0 || c.MaxBytes >= 0)
}

// admit refuses a message if the stream is full. Otherwise the caller calls release when the message is answered.
func (s *stream) admit(c *streamConfig, size int64) error {
	s.room.mu.Lock()
	defer s.room.mu.Unlock()
	var state streamState
	var err error
	start, end, bytes := s.log.Bounds() // clients see no more than the log has, so only a stream that is almost full needs a closer look
	if c.MaxMsgs >= 0 && int64(end-start)+s.room.inFlight >= c.MaxMsgs || c.MaxBytes >= 0 && bytes+s.room.bytes+size > c.MaxBytes {
		state, err = s.state("")
	}
	switch {
	case err != nil:
		return err
	case c.MaxMsgs >= 0 && int64(state.Messages)+s.room.inFlight >= c.MaxMsgs:
		return refuse(503, 10077, "maximum messages exceeded")
	case c.MaxBytes >= 0 && int64(state.Bytes)+s.room.bytes+size > c.MaxBytes:
		return refuse(503, 10077, "maximum bytes exceeded")
	}
	s.room.inFlight++
	s.room.bytes += size
	return nil
}

func (r *room) release(size int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.inFlight--
	r.bytes -= size
}
