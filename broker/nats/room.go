package nats

import (
	"sync"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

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

// KeepsWhenFull reports whether the limits by size and number delete none of the oldest records of a stream. That holds if the stream refuses
// new records when it is full. It also holds if the stream keeps the newest records of each key: the oldest record may be the value of a key.
func KeepsWhenFull(st *cluster.Stream) bool { return configOf(st).keepsWhenFull() }

func (c *streamConfig) keepsWhenFull() bool { return c.MaxPer > 0 || c.refusesNew() }

// sizeOf returns about how many bytes the message had that became a record.
func sizeOf(r *wire.Record) uint32 {
	size := len(r.Subject) + len(r.Key) + len(r.Value)
	if r.HeaderCount() > 0 {
		size += len(headLine + "\r\n\r\n")
		for h := range r.Headers {
			size += len(h.Name) + len(h.Value) + len(": \r\n")
		}
	}
	return uint32(size)
}

// admit refuses a message if the stream is full. Otherwise the caller calls release when the message is answered.
func (s *stream) admit(c *streamConfig, subject string, size int64) error {
	s.room.mu.Lock()
	defer s.room.mu.Unlock()
	var messages, used int64 // that stay if the message is stored
	var shrinks bool         // the message replaces one that is at least as large, so it helps a stream that is beyond its limits
	var err error
	start, end, bytes := s.log.Bounds() // clients see no more than the log has, so only a stream that is almost full needs a closer look
	if c.MaxMsgs >= 0 && int64(end-start)+s.room.inFlight >= c.MaxMsgs || c.MaxBytes >= 0 && bytes+s.room.bytes+size > c.MaxBytes {
		err = s.look(func(x *index) {
			records, bytes := x.replaced(subject)
			messages, used = int64(x.seen)-records, int64(x.bytes)-bytes
			shrinks = records > 0 && size <= bytes
		})
	}
	switch {
	case err != nil:
		return err
	case shrinks:
	case c.MaxMsgs >= 0 && messages+s.room.inFlight >= c.MaxMsgs:
		return refuse(503, 10077, "maximum messages exceeded")
	case c.MaxBytes >= 0 && used+s.room.bytes+size > c.MaxBytes:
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
