package nats

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/broker/internal/index"
	"github.com/tidewire/tidewire/broker/internal/quota"
	"github.com/tidewire/tidewire/broker/nats/internal/jsapi"
	"github.com/tidewire/tidewire/broker/nats/internal/protocol"
	"github.com/tidewire/tidewire/cluster"
)

// stream is what the server knows of a stream that this node leads.
type stream struct {
	server *Server
	log    Log
	memory *quota.Account // the index
	// followed is set if this node was seen to follow. Then the index may lack purges, so the node makes another one when it leads.
	followed atomic.Bool
	// deleting is set if the stream keeps the newest records of each key, and has records that are deletions or become some when they expire.
	deleting atomic.Bool

	settings atomic.Pointer[target] // see config

	reading sync.Mutex // held while the index is brought up to date; guards reader
	reader  Reader     // nil: the index was never needed

	mu        sync.Mutex   // guards the fields below
	index     *index.Index // nil: it was never needed
	consumers map[string]*consumer

	creating sync.Mutex // held while a request makes or changes a consumer; taken before making
	making   sync.Mutex // held while a consumer begins to run; taken before reading

	checking sync.Mutex // held while a message is compared with the log and stored; taken before reading
	room     room
}

// config returns configOf the stream. It parses the settings only after they have changed.
func (s *stream) config() *jsapi.StreamConfig {
	st, known := s.log.Stream(), s.settings.Load()
	if known == nil || known.stream != st {
		known = &target{stream: st, config: jsapi.ConfigOf(st)}
		s.settings.Store(known)
	}
	return known.config
}

// wakeAll has all consumers look for something to do.
func (s *stream) wakeAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, k := range s.consumers {
		k.wake()
	}
}

// startTime is how long a request waits for a new stream.
const startTime = 5 * time.Second

func (s *Server) openStream(st *cluster.Stream) (*stream, error) {
	if err := jsapi.Served(st); err != nil {
		return nil, err
	}
	s.mu.Lock()
	known := s.streams[st.ID]
	s.mu.Unlock()
	if known != nil && !known.log.Gone() && !(known.followed.Load() && known.log.Leads()) {
		return known, nil
	}
	log, err := s.node.Log(st.ID, 0)
	for end := time.Now().Add(startTime); errors.Is(err, ErrStarting) && time.Now().Before(end) && s.ctx.Err() == nil; { // it was just created
		time.Sleep(startTime / 1000)
		log, err = s.node.Log(st.ID, 0)
	}
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if other := s.streams[st.ID]; other != nil && other != known {
		return other, nil
	}
	if known != nil {
		s.done.Go(known.close)
	}
	now := &stream{server: s, log: log, memory: s.memory.Index.Open()}
	now.followed.Store(!log.Leads())
	s.streams[st.ID] = now
	return now, nil
}

// close releases what the stream holds.
func (s *stream) close() {
	s.reading.Lock()
	defer s.reading.Unlock()
	s.memory.Close()
	if s.reader != nil {
		s.reader.Close()
		s.reader = nil
	}
}

// visible returns the offsets of the first record that clients can see, and after the last one. Records beyond max_msgs and max_age are hidden at
// once, although retention deletes them later.
func (s *stream) visible() (first, end uint64, err error) {
	keep := s.log.Stream().Retention
	first, end, _ = s.log.Bounds()
	if most := keep.MaxRecords; most > 0 && end-first > most && !s.config().KeepsWhenFull() {
		first = end - most
	}
	if keep.MaxAge > 0 {
		young, err := s.log.OffsetAt(time.Now().Add(-keep.MaxAge).UnixMilli())
		if err != nil {
			return 0, 0, err
		}
		first = max(first, min(young, end))
	}
	return first, end, nil
}

// look calls f with the index, which knows all records that are committed and visible. f must not block.
//
// Errors: those of the log; *quota.FullError if there is no room for the newest records.
func (s *stream) look(f func(*index.Index)) error {
	s.reading.Lock()
	defer s.reading.Unlock()
	first, end, err := s.visible()
	if err != nil {
		return err
	}
	keep := s.log.Stream()
	start, _, _ := s.log.Bounds()
	s.mu.Lock()
	if s.index == nil {
		s.index = index.New(first, int(keep.KeepLatest))
	}
	s.index.NoteDeleted(start, first)
	s.mu.Unlock()
	if s.reader == nil {
		s.reader = s.log.Reader(s.index.Next)
	}
	defer s.reader.Leave() // an erasure waits for every reader of the file
	s.reader.Seek(s.index.Next)
	var full error
	for next := s.index.Next; next < end; {
		s.mu.Lock()
		if full = s.memory.Take(s.index.Size() + index.SubjectBytes - s.memory.Held()); full != nil { // the records of one read come on top
			s.mu.Unlock()
			break
		}
		next, err = s.reader.Next(func(r *Record) {
			if r.Offset < s.index.Next {
				return
			}
			s.index.Add(r.Offset, r.Subject)
			s.index.Weigh(protocol.SizeOf(r.Record))
			if r.HeaderCount() > 0 {
				s.rollUp(r)
				if keep.KeepLatest > 0 && (r.TTL() > 0 || protocol.Deletes(r.Record)) {
					s.deleting.Store(true)
				}
			}
		})
		if errors.Is(err, ErrLost) && next > s.index.Next {
			s.index.PassLost(next)
			err = nil
		}
		s.index.Pass(next)
		s.mu.Unlock()
		if err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.index.Keep(int(keep.KeepLatest))
	s.index.Trim(first)
	if most := keep.Retention.MaxRecords; most > 0 && s.index.Seen > most && !s.config().RefusesNew() {
		s.index.Limit(most)
	}
	s.memory.Set(s.index.Size())
	if full != nil {
		return full
	}
	f(s.index)
	return nil
}

// rollUp hides the records that a record replaces. It is the newest one of the index.
func (s *stream) rollUp(r *Record) {
	x := s.index
	for h := range r.Headers {
		if string(h.Name) != protocol.RollupHeader || !s.config().AllowRollup {
			continue
		}
		switch id := x.At(r.Offset); {
		case string(h.Value) == "all":
			x.Trim(r.Offset)
		case string(h.Value) == "sub" && id != 0:
			for at := r.Offset; x.Names[id].Count > 1; {
				if at--; x.At(at) == id {
					x.Hide(at)
				}
			}
		}
	}
}

// cheapIndex is up to how many records the node reads to describe a stream of which it has no index yet.
const cheapIndex = 1 << 20

// state describes the stream. With a filter it lists its subjects, too.
func (s *stream) state(filter string) (out jsapi.StreamState, err error) {
	first, end, err := s.visible()
	if err != nil {
		return out, err
	}
	start, _, bytes := s.log.Bounds()
	if out.Messages = end - first; end > start { // without an index: the log has as many bytes as all its records
		out.Bytes = uint64(float64(bytes) * float64(out.Messages) / float64(end-start))
	}
	s.mu.Lock()
	known := s.index != nil
	s.mu.Unlock()
	if known || filter != "" || s.log.Stream().KeepLatest > 0 || end-first <= cheapIndex {
		err := s.look(func(x *index.Index) {
			out.Messages, out.Bytes, first, end = x.Seen, x.Bytes, x.Oldest(), x.Next
			out.Subjects = len(x.ByName)
			out.NumDeleted = int(end - first - x.Seen)
			if filter == "" {
				return
			}
			out.BySubject = make(map[string]uint64)
			x.Each(index.NewSelection(filter), func(s *index.Subject) { out.BySubject[s.Name] = s.Count })
		})
		if err != nil {
			return out, err
		}
	}
	s.mu.Lock()
	out.Consumers = len(s.names(s.log.Stream()))
	s.mu.Unlock()
	if out.LastSeq = end; end == 0 {
		return out, nil
	}
	out.FirstSeq = sequence(first)
	if out.Messages == 0 {
		return out, nil
	}
	// A record that cannot be read has no time. The rest of the answer is still right.
	_, _ = s.log.At(first, func(r *Record) { out.FirstTime = timeOf(r.Stored) })
	_, _ = s.log.At(end-1, func(r *Record) { out.LastTime = timeOf(r.Stored) })
	return out, nil
}

// bounded returns a context for what a request asks of the cluster.
func (s *Server) bounded() (context.Context, context.CancelFunc) {
	return context.WithTimeout(s.ctx, requestTime)
}
