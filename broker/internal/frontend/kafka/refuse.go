package kafka

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/roster"
	"github.com/tidewire/tidewire/proto/creds"
)

// refuse returns the number of a code. Many responses have no field for words, so it keeps them for `tidewire why`, and logs them once a
// minute for each client and code.
func (c *conn) refuse(code *kerr.Error, words string) int16 {
	name, words := creds.HideTokens(c.clientID), creds.HideTokens(words)
	if c.door.Clients.Refusals.Add(roster.Kafka, &c.id, name, code.Message, words, time.Now()) {
		c.door.Log.Warn("a Kafka client is refused", zap.String("client_id", name), zap.Stringer("client", c.id.Remote),
			zap.String("code", code.Message), zap.String("why", words))
	}
	return code.Code
}
