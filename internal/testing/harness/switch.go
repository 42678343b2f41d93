package harness

import (
	"testing"

	"github.com/tidewire/tidewire/internal/testing/nodeswitch"
)

// Switch cuts nodes from each other while clients reach all of them. Unlike Network, it needs no rights.
type Switch = nodeswitch.Switch

// NewSwitch makes a switch for ClusterConfig.Switch.
func NewSwitch(t testing.TB) *Switch { return nodeswitch.New(t) }
