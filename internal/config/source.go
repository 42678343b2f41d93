package config

import (
	"context"
	"errors"
	"reflect"
	"sync"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/tidewire/tidewire/broker"
)

// node has the methods of broker.Node that a Source needs.
type node interface {
	Reconfigure(broker.Config) (changed, restart []string, err error)
}

// Change is a setting whose value differs after a reload.
type Change struct{ Key, From, To string }

// Reloaded is the result of a reload.
type Reloaded struct {
	Changed []Change // the new values are in use
	Restart []Change // the old values stay in use until the process restarts
}

// View is a setting of a running process with its value.
type View struct {
	*Setting
	Value  string // the value in use; empty for a secret
	Origin string // default, file:line:column, an environment variable or a flag
}

// Source holds, shows and reloads the configuration of a running process. Safe for concurrent use.
type Source struct {
	options Options
	level   zap.AtomicLevel
	log     *zap.Logger

	mu      sync.Mutex // guards the fields below, and is held during a reload
	current *Loaded
	node    node
}

// NewSource returns a Source for loaded, which Load returned for options. A reload sets level if log.level has changed.
func NewSource(options Options, loaded *Loaded, level zap.AtomicLevel, log *zap.Logger) *Source {
	return &Source{options: options, level: level, log: log, current: loaded}
}

// Bind sets the node that Reload configures. Before Bind, Reload returns ErrNotRunning.
func (s *Source) Bind(n node) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.node = n
}

// Settings returns every setting with the value in use, in the order of the table.
func (s *Source) Settings() []View {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current.Settings()
}

// Settings returns every setting with its value, in the order of the table.
func (l *Loaded) Settings() []View {
	views := make([]View, len(table))
	for i := range table {
		s := &table[i]
		views[i] = View{Setting: s, Value: s.shown(&l.Config), Origin: l.Origin(s.Key)}
	}
	return views
}

// shown returns the value of s in c, or "" for a secret. If the node chooses the value, shown returns the value that it
// chooses on this machine.
func (s *Setting) shown(c *Config) string {
	full := *c
	full.Config = c.WithDefaults()
	c = &full
	switch {
	case s.Secret:
		return ""
	case s.Default != "" && reflect.ValueOf(s.field(c)).Elem().IsZero(): // only a running node knows the value
		return s.Default
	}
	return s.text(c)
}

// ErrNotRunning is returned by Reload before the node has started.
var ErrNotRunning = errors.New("config: the node has not started yet")

// Reload reads the file again and applies every changed setting that can change while the node runs. The environment
// and the flags are those from the start of the process. If the configuration has any mistake, Reload changes nothing.
// Reload logs the changes, or the reasons why there are none. Errors: Problems; ErrNotRunning.
func (s *Source) Reload(context.Context) (Reloaded, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	done, err := s.reloadLocked()
	if err != nil {
		why := []string{err.Error()}
		if p, ok := errors.AsType[Problems](err); ok {
			why = p.Lines()
		}
		s.log.Error("the configuration was not reloaded; no setting has changed", zap.Strings("problems", why))
		return done, err
	}
	for _, c := range done.Changed {
		s.log.Info("setting changed", zap.String("key", c.Key), zap.String("from", c.From), zap.String("to", c.To))
	}
	for _, c := range done.Restart {
		s.log.Warn("setting needs a restart; the node keeps the old value",
			zap.String("key", c.Key), zap.String("holds", c.From),
			zap.String("in the configuration", c.To))
	}
	s.log.Info("configuration reloaded",
		zap.Int("changed", len(done.Changed)), zap.Int("need a restart", len(done.Restart)))
	return done, nil
}

func (s *Source) reloadLocked() (done Reloaded, err error) {
	if s.node == nil {
		return done, ErrNotRunning
	}
	next, err := Load(s.options)
	if err != nil {
		return done, err
	}
	var level zapcore.Level
	if err := level.Set(next.LogLevel); err != nil {
		return done, err
	}
	if _, _, err := s.node.Reconfigure(next.Config.Config); err != nil {
		return done, err
	}
	s.level.SetLevel(level)
	inUse := &Loaded{Config: s.current.Config, origins: make(map[string]string)}
	for i := range table {
		t := &table[i]
		from := t.text(&s.current.Config)
		to := t.text(&next.Config)
		if from != to {
			change := Change{Key: t.Key, From: t.shown(&s.current.Config), To: t.shown(&next.Config)}
			if !t.Reloadable {
				done.Restart = append(done.Restart, change)
				inUse.origins[t.Key] = s.current.Origin(t.Key)
				continue
			}
			done.Changed = append(done.Changed, change)
			reflect.ValueOf(t.field(&inUse.Config)).Elem().Set(reflect.ValueOf(t.field(&next.Config)).Elem())
		}
		inUse.origins[t.Key] = next.Origin(t.Key)
	}
	s.current = inUse
	return done, nil
}
