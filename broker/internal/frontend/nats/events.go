package nats

import (
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/proto/wire"
)

// advisory is a JetStream advisory that waits until a stream has stored it. then is called afterwards.
type advisory struct {
	*jsapi.Event
	then func()
}

// deliverEvent gives an event to its plain subscribers, without storing it.
func (s *Server) deliverEvent(e *jsapi.Event) {
	s.router.deliver(&message{subject: []byte(e.Subject), data: e.JSON()})
}

// captures reports whether a stream stores the event.
func (s *Server) captures(e *jsapi.Event) bool {
	return protocol.MayBeStored([]byte(e.Subject)) && s.Catalog.State().StreamOf(e.Subject) != nil &&
		wire.ValidSubject(e.Subject) == nil
}

// announce publishes an advisory, and calls then. If a stream captures the advisory, it calls then only
// after the stream has stored it.
func (k *consumer) announce(e *jsapi.Event, then func()) {
	if !k.stream.server.captures(e) {
		k.stream.server.deliverEvent(e)
		then()
		return
	}
	k.advisories = append(k.advisories, advisory{Event: e, then: then})
	if len(k.advisories) == 1 {
		k.storeAdvisory()
	}
}

// maxAdvisories is the number of waiting advisories at which a consumer stops delivering.
const maxAdvisories = 1000

// storeAdvisory stores the first waiting advisory in the background. It retries each second until the consumer ends.
func (k *consumer) storeAdvisory() {
	s := k.stream.server
	a := k.advisories[0]
	// The ID is the same for each attempt, so the stream stores the advisory once.
	id := wire.IDOf(fmt.Sprint(a.Subject, " ", k.settings.Load().Created.UnixNano(), " ", k.id.Load(), " ", a.StreamSeq))
	s.goroutines.Go(func() {
		for tries := 0; ; tries++ {
			err := s.publishEvent(a.Event, id)
			if err == nil {
				break
			}
			if tries%60 == 0 {
				k.log.Warn("an advisory cannot be stored, so its message stays pending",
					zap.String("subject", a.Subject), zap.Error(err))
			}
			select {
			case <-time.After(time.Second):
			case <-k.stopped:
				return
			}
		}
		k.mailbox.do(func() {
			k.advisories = k.advisories[1:]
			if len(k.advisories) > 0 && !k.ended {
				k.storeAdvisory()
			}
			a.then()
		})
	})
}

// publishEvent stores an event in the stream that captures it. If no stream does, it delivers the event to subscribers.
func (s *Server) publishEvent(e *jsapi.Event, id wire.ID) error {
	ctx, cancel := s.requestContext()
	defer cancel()
	stored, err := s.engine.StoreEvent(ctx, e.Subject, e.JSON(), id)
	if !stored && err == nil {
		s.deliverEvent(e)
	}
	return err
}
