package kafka

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
)

func (srv *Server) createsOnDemand() bool { return srv.Config().Dev || srv.Config().KafkaAutoCreate }

// createOnDemand creates a topic that a client expects the broker to create. If that is off, it tells the operator and
// returns missing, the caller's error for an unknown topic.
func (f *finder) createOnDemand(topic string, missing error) (*catalog.Stream, error) {
	if !f.server.createsOnDemand() {
		f.reportMissing(topic)
		return nil, missing
	}
	const validateOnly = false
	st, err := f.create(f.specOf(topic), validateOnly)
	switch {
	case errors.Is(err, catalog.ErrStreamExists): // another client was faster
		return f.stream(topic)
	case err != nil && codes[f.server.CodeOf(f.server.Undecided(st != nil, err))] == kerr.RequestTimedOut:
		return nil, refused(kerr.LeaderNotAvailable, "Topic %s is not ready: %v", topic, err) // clients then ask again
	}
	return st, err
}

// reportMissing records for the operator that a client expected a topic to be created.
func (c *conn) reportMissing(topic string) {
	name := creds.HideTokens(c.clientID)
	topic = creds.HideTokens(topic)
	why := "Topic " + topic + " does not exist, and the node creates topics on demand only with kafka.auto-create."
	f := c.describeRefusal(kerr.UnknownTopicOrPartition, why, nil)
	f.Topic = topic
	if c.server.Failures.Add(f) {
		c.server.Log.Warn("a Kafka client asks for a missing topic: create it, or set kafka.auto-create",
			zap.String("topic", topic), zap.String("client_id", name), zap.Stringer("client", c.id.Remote))
	}
}
