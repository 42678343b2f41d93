package kafka

import (
	"net/netip"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/proto/creds"
)

// refuse returns the number of a code. Many responses have no field for words, so it logs them, once a minute for each client and code.
func (c *conn) refuse(code *kerr.Error, words string) int16 {
	if c.door.logged.due(logKey{c.id.Remote.Addr(), c.clientID, code.Code}, time.Now()) {
		c.door.Log.Warn("a Kafka client is refused", zap.String("client_id", creds.HideTokens(c.clientID)), zap.Stringer("client", c.id.Remote),
			zap.String("code", code.Message), zap.String("why", creds.HideTokens(words)))
	}
	return code.Code
}

type logKey struct {
	host     netip.Addr
	clientID string
	code     int16
}

// mostLogged is how many refusals the node logs in a minute.
const mostLogged = 256

// logged has the refusals that the node has logged in this minute.
type logged struct {
	mu    sync.Mutex // guards the fields below
	since time.Time
	keys  map[logKey]bool
}

func (l *logged) due(k logKey, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Sub(l.since) >= time.Minute {
		l.since, l.keys = now, make(map[logKey]bool)
	}
	if l.keys[k] || len(l.keys) >= mostLogged {
		return false
	}
	l.keys[k] = true
	return true
}
