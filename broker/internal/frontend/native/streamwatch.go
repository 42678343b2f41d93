package native

import (
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// streamWatch is a conversation in which the client learns of the streams that match its filter, including those that
// appear or change later. Only its session's loop touches it.
type streamWatch struct {
	session *session
	corr    uint32
	filter  string
}

// watchStreams serves METADATA of version 1.
func (s *session) watchStreams(corr uint32, m *wire.Metadata) error {
	if err := wire.ValidFilter(m.Name); err != nil {
		return err
	}
	if err := s.authorize(auth.Read, "", m.Name); err != nil {
		return err
	}
	w := &streamWatch{session: s, corr: corr, filter: m.Name}
	if err := s.addConversation(corr, w); err != nil {
		return err
	}
	s.server.streamWatches.Add(1)
	var found []*catalog.Stream
	for _, st := range s.server.Catalog.State().Living() {
		if env.Overlaps(st, m.Name) {
			found = append(found, st)
		}
	}
	w.sendStreams(found)
	return nil
}

// end implements conversation.
func (w *streamWatch) end() { w.session.server.streamWatches.Add(-1) }

// sendStreams sends the topology of the streams. Another goroutine encodes it, as there may be thousands of them.
func (w *streamWatch) sendStreams(streams []*catalog.Stream) {
	s := w.session
	state := s.server.Catalog.State()
	s.server.Requests.Go(func() {
		frames := s.topologyWith(state, streams, nil).AppendFrames(nil, w.corr)
		s.loop.post(func() {
			defer s.recoverPanic()
			if s.state < stateClosing && s.conversations[w.corr] == conversation(w) {
				s.write(frames)
			}
		})
	})
}

// announceStream tells the client, if it watches for such streams, that a stream has appeared or changed.
func (s *session) announceStream(st *catalog.Stream) {
	for _, conv := range s.conversations {
		if w, ok := conv.(*streamWatch); ok && env.Overlaps(st, w.filter) {
			w.sendStreams([]*catalog.Stream{st})
		}
	}
}
