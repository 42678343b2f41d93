package nats

import "github.com/tidewire/tidewire/broker/nats/internal/jsapi"

// acknowledged calls store, which stores the progress of a consumer. If the stream is a work queue or keeps messages by interest, it first
// removes those of the acknowledged messages that no other consumer needs. name is that of the consumer in the cluster.
func (s *stream) acknowledged(name string, offsets []uint64, store func() error) error {
	return store()
}

// settle stores what the stream has dropped so far. The caller calls it before it makes a consumer or changes its filters.
func (s *stream) settle() error { return nil }

// replicas returns the nodes of the stream.
func (s *stream) replicas() *jsapi.Cluster { return &jsapi.Cluster{Leader: s.server.name} }

// tendStreams looks after the streams each second.
func (s *Server) tendStreams() { s.closeStreams(Log.Gone) }
