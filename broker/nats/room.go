package nats

import (
	"sync"

	"github.com/tidewire/tidewire/broker/internal/index"
	"github.com/tidewire/tidewire/broker/nats/internal/jsapi"
	"github.com/tidewire/tidewire/broker/nats/internal/protocol"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cluster"
)

// room counts the messages on their way to a stream that refuses new ones when it is full.
type room struct {
	mu       sync.Mutex
	inFlight int64
	bytes    int64 // of those messages
}

// KeepsWhenFull reports whether the limits by size and number delete none of the oldest records of a stream. That holds if the stream refuses
// new records when it is full. It also holds if the stream keeps the newest records of each key: the oldest record may be the value of a key.
func KeepsWhenFull(st *cluster.Stream) bool { return jsapi.ConfigOf(st).KeepsWhenFull() }

// admit refuses a message if the stream is full. Otherwise the caller calls release when the message is answered.
func (s *stream) admit(m *client.Message) (release func(), err error) {
	c, subject, size := s.config(), m.Subject, int64(len(m.Subject)+len(m.Value))
	if len(m.Headers) > 0 {
		size += int64(len(protocol.HeadLine + "\r\n\r\n"))
	}
	for _, h := range m.Headers {
		size += int64(len(h.Name) + len(h.Value) + len(": \r\n"))
	}
	s.room.mu.Lock()
	defer s.room.mu.Unlock()
	var messages, used int64            // that stay if the message is stored
	var shrinks bool                    // the message replaces one that is at least as large, so it helps a stream that is beyond its limits
	start, end, bytes := s.log.Bounds() // clients see no more than the log has, so only a stream that is almost full needs a closer look
	if c.MaxMsgs >= 0 && int64(end-start)+s.room.inFlight >= c.MaxMsgs || c.MaxBytes >= 0 && bytes+s.room.bytes+size > c.MaxBytes {
		err = s.look(func(x *index.Index) {
			records, bytes := x.Replaced(subject)
			messages, used = int64(x.Seen)-records, int64(x.Bytes)-bytes
			shrinks = records > 0 && size <= bytes
		})
	}
	switch {
	case err != nil:
		return nil, err
	case shrinks:
	case c.MaxMsgs >= 0 && messages+s.room.inFlight >= c.MaxMsgs:
		return nil, jsapi.Refuse(503, 10077, "maximum messages exceeded")
	case c.MaxBytes >= 0 && used+s.room.bytes+size > c.MaxBytes:
		return nil, jsapi.Refuse(503, 10077, "maximum bytes exceeded")
	}
	s.room.inFlight++
	s.room.bytes += size
	return func() { s.room.release(size) }, nil
}

func (r *room) release(size int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.inFlight--
	r.bytes -= size
}
