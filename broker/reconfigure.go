package broker

import (
	"reflect"
	"time"
)

// reloadable are the fields of Config that Reconfigure can change while the node runs. Sessions read them when they need them, so a new
// limit holds from the next connection or frame on. WELCOME has told each client some limits (bytes in flight, credit, idle time): these
// hold as long as the connection, unless the new value is larger. All other fields need a restart.
var reloadable = map[string]bool{
	"Dev":                 true,
	"ConsoleMode":         true,
	"ConsoleHosts":        true,
	"MaxConnections":      true,
	"MaxRequests":         true,
	"MaxConversations":    true,
	"MaxCursors":          true,
	"PublishMemory":       true,
	"HotMemory":           true,
	"OutboundMemory":      true,
	"InboundMemory":       true,
	"InFlightBytes":       true,
	"Credit":              true,
	"HandshakeTimeout":    true,
	"IdleTimeout":         true,
	"FrameTimeout":        true,
	"SlowConsumerTimeout": true,
	"ClockSettle":         true,
	"MinFree":             true,
	"MoveRate":            true,
	"DrainTimeout":        true,
	"DeleteGrace":         true,
	"KeepInterval":        true,
}

// Reloadable reports whether the field of Config with this name can change while a node runs.
func Reloadable(field string) bool { return reloadable[field] }

// WithDefaults returns c with its zero fields set to their defaults.
func (c Config) WithDefaults() Config { return c.withDefaults() }

// Validate reports every bad field at once. Zero fields count as their defaults.
func (c Config) Validate() error {
	c = c.withDefaults()
	return c.validate()
}

// Reconfigure takes over the changes in cfg. If cfg has any error, it changes nothing. It returns the names of the fields that changed, and
// of those that differ but need a restart; these keep their values. It does not look at fields that the program sets and not its user
// (Logger, Authorizer, Clock, Fatal). Safe for concurrent use.
func (n *Node) Reconfigure(cfg Config) (changed, restart []string, err error) {
	n.cfgMu.Lock()
	defer n.cfgMu.Unlock()
	whole := cfg.withDefaults()
	if err := whole.validate(); err != nil {
		return nil, nil, err
	}
	next := *n.config()
	holds, given, said := reflect.ValueOf(&next).Elem(), reflect.ValueOf(&cfg).Elem(), reflect.ValueOf(whole)
	for i := range holds.NumField() {
		name := holds.Type().Field(i).Name
		switch holds.Field(i).Kind() {
		case reflect.Func, reflect.Interface, reflect.Pointer, reflect.Chan:
			continue
		}
		if reloadable[name] {
			continue
		}
		if !reflect.DeepEqual(holds.Field(i).Interface(), said.Field(i).Interface()) {
			restart = append(restart, name)
		}
		given.Field(i).Set(holds.Field(i)) // the old value stays, and so do the defaults that follow from it, such as shares of the memory
	}
	cfg = cfg.withDefaults()
	for i := range holds.NumField() {
		name := holds.Type().Field(i).Name
		if reloadable[name] && !reflect.DeepEqual(holds.Field(i).Interface(), given.Field(i).Interface()) {
			holds.Field(i).Set(given.Field(i))
			changed = append(changed, name)
		}
	}
	if err := next.validate(); err != nil { // new values may not go with old ones that need a restart
		return nil, restart, err
	}
	n.cfg.Store(&next)
	n.budget.SetLimit(next.PublishMemory)
	n.hot.SetLimit(next.HotMemory)
	n.moveRate.SetRate(next.MoveRate)
	n.refreshCerts()
	signal(n.reconfigured)
	return changed, restart, nil
}

// promise is what WELCOME told a client about its limits. A reload does not lower them.
type promise struct {
	inFlight, credit int64 // bytes
	idle             time.Duration
}

func (s *session) inFlightLimit() int64 {
	return max(s.promised.inFlight, s.node.config().InFlightBytes)
}
func (s *session) creditLimit() int64 { return max(s.promised.credit, s.node.config().Credit) }
func (s *session) idleTimeout() time.Duration {
	return max(s.promised.idle, s.node.config().IdleTimeout)
}
