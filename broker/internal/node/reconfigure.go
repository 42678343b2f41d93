package node

import (
	"reflect"

	"github.com/tidewire/tidewire/broker/internal/base/env"
)

// reloadable are the fields of Config that Reconfigure can change while the node runs. Sessions read them when they
// need them, so a new limit holds from the next connection or frame on. WELCOME has told each client some limits (bytes
// in flight, credit, idle time): these hold as long as the connection, unless the new value is larger. All other fields
// need a restart.
var reloadable = map[string]bool{
	"Dev":                 true,
	"ConsoleMode":         true,
	"ConsoleHosts":        true,
	"ClusterName":         true,
	"HTTPOff":             true,
	"HTTPOrigins":         true,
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
	"ProbationOff":        true,
	"YieldOff":            true,
	"MoveRate":            true,
	"AutopilotDownAfter":  true,
	"AutopilotSlowAfter":  true,
	"AutopilotLiftAfter":  true,
	"KafkaGroupExpiry":    true,
	"AutopilotFill":       true,
	"DrainTimeout":        true,
	"DeleteGrace":         true,
	"KeepInterval":        true,
}

// Reloadable reports whether the field of Config with this name can change while a node runs.
func Reloadable(field string) bool { return reloadable[field] }

// Reconfigure applies the reloadable changes in cfg; see broker.Node.Reconfigure.
func (n *Node) Reconfigure(cfg env.Config) (changed, restart []string, err error) {
	n.cfgMu.Lock()
	defer n.cfgMu.Unlock()
	if n.followsMemory && cfg.MemoryLimit == 0 {
		cfg.MemoryLimit = n.Config().MemoryLimit
	}
	complete := cfg.WithDefaults()
	if err := complete.Validate(); err != nil {
		return nil, nil, err
	}
	next := *n.Config()
	current := reflect.ValueOf(&next).Elem()
	given := reflect.ValueOf(&cfg).Elem()
	wanted := reflect.ValueOf(complete)
	// The three values refer to next, to cfg, and to cfg with its defaults. First put the running values back into cfg
	// for all fields that need a restart, and list those that differ.
	for i := range current.NumField() {
		name := current.Type().Field(i).Name
		switch current.Field(i).Kind() {
		case reflect.Func, reflect.Interface, reflect.Pointer, reflect.Chan:
			continue
		}
		if reloadable[name] {
			continue
		}
		if !reflect.DeepEqual(current.Field(i).Interface(), wanted.Field(i).Interface()) {
			restart = append(restart, name)
		}
		// the old value stays, and so do the defaults that follow from it, such as shares of the memory
		given.Field(i).Set(current.Field(i))
	}

	// Then compute the defaults again, and copy the reloadable fields to next.
	chosen := cfg
	cfg = cfg.WithDefaults()
	for i := range current.NumField() {
		name := current.Type().Field(i).Name
		if reloadable[name] && !reflect.DeepEqual(current.Field(i).Interface(), given.Field(i).Interface()) {
			current.Field(i).Set(given.Field(i))
			changed = append(changed, name)
		}
	}
	if err := next.Validate(); err != nil { // new values may not go with old ones that need a restart
		return nil, restart, err
	}
	n.chosen = chosen
	n.replaceConfigLocked(next)
	n.Guard.RefreshCerts()
	env.Signal(n.Jobs.Reconfigured)
	return changed, restart, nil
}

// replaceConfigLocked publishes new settings, and passes the limits to the parts that keep their own copy.
func (n *Node) replaceConfigLocked(next env.Config) {
	n.Configure(next)
	n.Disk.Budget.SetLimit(next.PublishMemory)
	n.Disk.Hot.SetLimit(next.HotMemory)
	n.Replicas.MoveRate.SetRate(next.MoveRate)
}
