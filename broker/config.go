package broker

import (
	"github.com/tidewire/tidewire/broker/internal/env"
	"github.com/tidewire/tidewire/broker/internal/issuers"
	"github.com/tidewire/tidewire/broker/internal/node"
)

// Config sets up a node. A zero field means its default. For the fields, follow the link to env.Config.
type Config env.Config

// Issuer is an OIDC issuer in Config.Issuers.
type Issuer = issuers.Config

// WithDefaults returns c with its zero fields set to their defaults.
func (c Config) WithDefaults() Config { return Config(env.Config(c).WithDefaults()) }

// Validate reports every bad field at once, each as a *FieldError. Zero fields count as their defaults.
func (c Config) Validate() error { return public(env.Config(c).Validate()) }

const (
	// DefaultPort is the port where clients expect a node.
	DefaultPort = env.DefaultPort
	// MinSecret is how many bytes a cluster's secret has at least.
	MinSecret = env.MinSecret
	// MemoryShares is the Field of a FieldError about the fields that share Config.MemoryLimit.
	MemoryShares = env.MemoryShares
)

// The values of Config.ConsoleMode.
const (
	ConsoleOff   = env.ConsoleOff
	ConsoleRead  = env.ConsoleRead  // the console changes nothing
	ConsoleWrite = env.ConsoleWrite // it can also publish, and move consumers
)

// Reloadable reports whether the field of Config with this name can change while a node runs.
func Reloadable(field string) bool { return node.Reloadable(field) }
