package nats

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/messages"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/natssize"
	"github.com/tidewire/tidewire/proto/wire"
)

// stream is what the server knows of a stream that this node leads.
type stream struct {
	server *Server
	name   string // for NATS clients
	log    partitionLog
	rules  *streamrules.Stream // the subject index, and the rules that decide which records the stream has
	// wasFollower is set once this node is seen to be a follower. Then the consumers end, and the node makes a new stream
	// value when it leads again.
	wasFollower atomic.Bool

	settings atomic.Pointer[target] // the cache of config

	mu        *sync.Mutex                         // is rules.Mu; guards the fields below
	index     *subjectindex.Index                 // is rules.Index
	consumers map[string]*consumer                // those that run
	starting  map[string][]func(*consumer, error) // the calls that wait for a consumer's start

	settingsMu  sync.Mutex // held while a request creates, changes or removes a consumer; taken before lifecycleMu
	lifecycleMu sync.Mutex // held while a consumer starts or is removed

	conditionMu sync.Mutex // held while a message is compared with the log and stored
}

func (s *stream) messages() messages.Stream {
	return messages.Stream{Log: s.log, Rules: s.rules, Large: s.server.largeOut}
}

// config returns the stream's NATS settings. It parses them only after they have changed.
func (s *stream) config() *jsapi.StreamConfig {
	st := s.log.Stream()
	known := s.settings.Load()
	if known == nil || known.stream != st {
		known = &target{stream: st, config: jsapi.ConfigOf(st)}
		s.settings.Store(known)
	}
	return known.config
}

// named returns the stream that NATS clients know by a name, or nil. The catalog may have another name for it.
func (s *Server) named(name string) *catalog.Stream {
	return jsapi.StreamNamed(s.Catalog.State(), name)
}

// startTimeout is how long a request waits for a new stream.
const startTimeout = 5 * time.Second

// openStream returns the server's state for a stream, and creates it if there is none or it is out of date.
// This node must have a replica of the stream.
func (s *Server) openStream(st *catalog.Stream) (*stream, error) {
	if err := jsapi.CheckServed(st); err != nil {
		return nil, err
	}
	s.mu.Lock()
	known := s.streams[st.ID]
	s.mu.Unlock()
	// The call of Rules keeps the index from being closed as unused.
	hasCurrentIndex := known != nil && !known.rules.Stale() && known.log.Rules() == known.rules
	// A stream value that has seen this node as a follower is out of date once the node leads again; see wasFollower.
	if hasCurrentIndex && !(known.wasFollower.Load() && known.log.Leads()) {
		return known, nil
	}
	log, err := s.logOf(st.ID, 0)
	end := time.Now().Add(startTimeout)
	for replica.IsStarting(err) && time.Now().Before(end) && s.ctx.Err() == nil { // the stream was just created
		time.Sleep(startTimeout / 1000)
		log, err = s.logOf(st.ID, 0)
	}
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if other := s.streams[st.ID]; other != nil && other != known {
		// Another goroutine has opened the stream meanwhile.
		return other, nil
	}
	opened := &stream{
		server:    s,
		name:      jsapi.NameOf(st),
		log:       log,
		rules:     log.Rules(),
		consumers: make(map[string]*consumer),
		starting:  make(map[string][]func(*consumer, error)),
	}
	opened.mu = &opened.rules.Mu
	opened.index = opened.rules.Index
	opened.wasFollower.Store(!log.Leads())
	s.streams[st.ID] = opened
	return opened, nil
}

// requestContext returns a context for what a request asks of the cluster.
func (s *Server) requestContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(s.ctx, requestTimeout)
}

// admit refuses a message if the stream is full. Otherwise the caller calls release when the message is answered.
func (s *stream) admit(m *client.Message) (release func(), err error) {
	headers := 0
	rollsUp := false
	for _, h := range m.Headers {
		headers += natssize.Header(len(h.Name), len(h.Value))
		rollsUp = rollsUp || h.Name == streamrules.RollupHeader
	}
	release, err = s.rules.Admit(m.Subject, natssize.Message(len(m.Subject), headers, len(m.Value)), rollsUp)
	if errors.Is(err, streamrules.ErrMessages) || errors.Is(err, streamrules.ErrBytes) {
		err = env.Concerning(jsapi.Refuse(503, 10077, "%v", err), wire.About{Detail: wire.DetailStreamFull})
	} else if errors.Is(err, streamrules.ErrPerSubject) {
		err = jsapi.Refuse(503, 10077, "%v", err)
	}
	return release, err
}
