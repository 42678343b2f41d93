package nats

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/broker/internal/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/streamrules"
	"github.com/tidewire/tidewire/broker/internal/subjectindex"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cluster"
)

// stream is what the server knows of a stream that this node leads.
type stream struct {
	server *Server
	log    Log
	held   *streamrules.Stream
	// followed is set if this node was seen to follow. Then its consumers end, and the node makes another stream when it leads.
	followed atomic.Bool

	settings atomic.Pointer[target] // see config

	mu        *sync.Mutex         // that of held; guards the fields below
	index     *subjectindex.Index // that of held
	consumers map[string]*consumer
	starting  map[string][]func(*consumer, error) // see whenStarted

	creating sync.Mutex // held while a request makes or changes a consumer; taken before making
	making   sync.Mutex // held while a consumer begins to run

	checking sync.Mutex // held while a message is compared with the log and stored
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

// startTime is how long a request waits for a new stream.
const startTime = 5 * time.Second

func (s *Server) openStream(st *cluster.Stream) (*stream, error) {
	if err := jsapi.Served(st); err != nil {
		return nil, err
	}
	s.mu.Lock()
	known := s.streams[st.ID]
	s.mu.Unlock()
	// The call of Rules keeps the index from being closed as unused.
	if known != nil && !known.held.Stale() && known.log.Rules() == known.held && !(known.followed.Load() && known.log.Leads()) {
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
	now := &stream{server: s, log: log, held: log.Rules(), consumers: make(map[string]*consumer),
		starting: make(map[string][]func(*consumer, error))}
	now.mu, now.index = &now.held.Mu, now.held.Index
	now.followed.Store(!log.Leads())
	s.streams[st.ID] = now
	return now, nil
}

// offsetAt returns the first record that may have come at a time or later. Records have whole milliseconds, so it can be an earlier one of that
// millisecond, unless the node remembers when it was committed.
func (s *stream) offsetAt(t time.Time) (uint64, error) {
	offset, err := s.log.OffsetAt(t.UnixMilli())
	if err != nil {
		return offset, err
	}
	if t.UnixNano()%int64(time.Millisecond) == 1 { // programs ask so for what follows a record of that millisecond, which is at least its first one
		offset++
	}
	later, err := s.log.OffsetAt(t.UnixMilli() + 1) // this node's clock may differ from the one that gave the records their times
	return min(max(offset, s.log.CommittedBefore(t)), later), err
}

// replicasOf returns the nodes of a stream.
func (s *Server) replicasOf(st *cluster.Stream) *jsapi.Cluster {
	c := &jsapi.Cluster{Name: s.self.Cluster}
	for _, r := range s.node.Replicas(st) {
		if r.Leads {
			c.Leader = r.Name
		} else {
			c.Replicas = append(c.Replicas, jsapi.Replica{Name: r.Name, Current: r.Up && r.Lag == 0, Offline: !r.Up, Lag: r.Lag})
		}
	}
	return c
}

// mostDeleted is how many sequences of deleted messages an answer lists at most. They take less than a message may have.
const mostDeleted = 40_000

// state describes the stream. With a filter it lists its subjects, too.
func (s *stream) state(r *jsapi.InfoRequest) (out jsapi.StreamState, err error) {
	filter := r.Filter
	estimate, err := s.held.Estimate()
	if err != nil {
		return out, err
	}
	var first, newest, end uint64
	inStore := false // an estimate does not wait for a download
	if estimate != nil && *r == (jsapi.InfoRequest{}) {
		first, newest, end, inStore = estimate.First, estimate.End-1, estimate.End, estimate.InStore
		out.Messages, out.Bytes = estimate.Records, estimate.Bytes
	} else {
		err := s.held.Look(func(x *subjectindex.Index) {
			out.Messages, out.Bytes, first, end = x.Seen, x.Bytes, x.Oldest(), x.Next
			out.Subjects, newest = len(x.ByName), x.Skipped.Back(end, 1)
			out.NumDeleted = max(int(x.Skipped.Records(first, end))-int(x.Seen), 0)
			if r.Deleted && out.NumDeleted <= mostDeleted {
				for offset := range x.Gaps {
					out.Deleted = append(out.Deleted, sequence(offset))
				}
			}
			if filter == "" {
				return
			}
			out.BySubject = make(map[string]uint64)
			x.Each(subjectindex.NewSelection(filter), func(s *subjectindex.Subject) { out.BySubject[s.Name] = s.Count })
		})
		if err != nil {
			return out, err
		}
	}
	if r.Deleted && out.NumDeleted > mostDeleted {
		return out, jsapi.Refuse(400, 10003, "the stream has %d deleted messages, and an answer lists at most %d: leave out deleted_details", out.NumDeleted, mostDeleted)
	}
	out.Consumers = len(s.names())
	if out.LastSeq = end; end == 0 {
		return out, nil
	}
	out.FirstSeq = sequence(first)
	if last := s.held.LastTime(); last != 0 {
		out.LastTime = timeOf(last)
	}
	if out.Messages == 0 {
		return out, nil
	}
	// A record that cannot be read has no time. The rest of the answer is still right.
	if !inStore {
		_, _ = s.log.At(first, func(r *Record) { out.FirstTime = timeOf(r.Stored) })
	}
	_, _ = s.log.At(newest, func(r *Record) { out.LastTime = timeOf(r.Stored) })
	return out, nil
}

// bounded returns a context for what a request asks of the cluster.
func (s *Server) bounded() (context.Context, context.CancelFunc) {
	return context.WithTimeout(s.ctx, requestTime)
}

// admit refuses a message if the stream is full. Otherwise the caller calls release when the message is answered.
func (s *stream) admit(m *client.Message) (release func(), err error) {
	headers, rollsUp := 0, false
	for _, h := range m.Headers {
		headers, rollsUp = headers+streamrules.HeaderSize(len(h.Name), len(h.Value)), rollsUp || h.Name == streamrules.RollupHeader
	}
	release, err = s.held.Admit(m.Subject, streamrules.Size(len(m.Subject), headers, len(m.Value)), rollsUp)
	if errors.Is(err, streamrules.ErrMessages) || errors.Is(err, streamrules.ErrBytes) || errors.Is(err, streamrules.ErrPerSubject) {
		err = jsapi.Refuse(503, 10077, "%v", err)
	}
	return release, err
}
