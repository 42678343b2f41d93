package broker

import (
	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/issuers"
)

// Config sets up a node. A zero field means its default. For the fields, follow the link to env.Config.
type Config env.Config

// The types that the fields of Config need.
type (
	// Issuer is an OIDC issuer in Config.Issuers.
	Issuer = issuers.Config

	// Authorizer decides what a client may do, in place of the ACLs.
	Authorizer = auth.Authorizer
	// Identity is the client about which an Authorizer decides.
	Identity = auth.Identity
	// Action is what the client wants to do.
	Action = auth.Action

	// Settings is the source of a node's configuration, for the admin API.
	Settings = api.Settings
	// Setting is one entry of Settings.
	Setting = api.Setting
)

// WithDefaults returns c with its zero fields set to their defaults.
func (c Config) WithDefaults() Config { return Config(env.Config(c).WithDefaults()) }

// Validate reports every bad field at once, each as a *FieldError. Zero fields count as their defaults.
func (c Config) Validate() error { return env.Config(c).Validate() }

// Placeholders returns an error for each secret that is an unexpanded placeholder, such as ${NAME}. A new node refuses
// to start with one.
func (c Config) Placeholders() []*FieldError { return access.Placeholders((*env.Config)(&c)) }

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
