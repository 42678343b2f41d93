package nats

import (
	"errors"
	"maps"
	"slices"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/streamrules"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cluster"
)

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

// Settle stores what the rules of a stream that this node leads have dropped, so that it stays dropped when they change.
func (s *Server) Settle(st *cluster.Stream) error {
	opened, err := s.openStream(st)
	if err != nil {
		return err
	}
	return opened.held.StoreDropped()
}

// tendStreams releases the streams that are gone, and has those that this node leads store what their rules drop. Only tend calls it.
func (s *Server) tendStreams() {
	s.closeStreams(Log.Gone)
	if now := s.node.Catalog(); now != s.tended.catalog {
		s.tended.catalog = now
		s.tended.streams = slices.DeleteFunc(slices.Clone(now.Living()), func(st *cluster.Stream) bool { return !streamrules.RulesOf(st).Tended() })
	}
	for _, st := range s.tended.streams {
		if _, here := s.node.Leader(st.ID); here {
			_, _ = s.openStream(st) // after an error, the next call tries again
		}
	}
	s.mu.Lock()
	all := slices.Collect(maps.Values(s.streams))
	s.mu.Unlock()
	for _, one := range all {
		if one.log.Leads() && one.held.Due() && one.tending.CompareAndSwap(false, true) {
			s.done.Go(one.tend)
		}
	}
}

// tended are the streams of a catalog that need streamrules.Stream.Tend.
type tended struct {
	catalog *cluster.State
	streams []*cluster.Stream
}

func (s *stream) tend() {
	defer s.tending.Store(false)
	err := s.held.Tend(s.server.ctx)
	if err != nil && !s.failing && s.log.Leads() && s.server.ctx.Err() == nil {
		s.server.log.Warn("a stream cannot store which messages it has dropped; the node will try again", zap.String("stream", s.log.Stream().Name), zap.Error(err))
	}
	s.failing = err != nil
}

// heldLog is a Log with the types of package held.
type heldLog struct{ Log }

func (l heldLog) Reader(from uint64) streamrules.Reader { return heldReader{l.Log.Reader(from)} }

func (l heldLog) At(offset uint64, visit func(*streamrules.Record)) (bool, error) {
	return l.Log.At(offset, func(r *Record) { visit((*streamrules.Record)(r)) })
}

type heldReader struct{ Reader }

func (r heldReader) Next(visit func(*streamrules.Record)) (uint64, error) {
	return r.Reader.Next(func(rec *Record) { visit((*streamrules.Record)(rec)) })
}
