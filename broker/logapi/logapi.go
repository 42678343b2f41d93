// Package logapi implements LogService (proto/log/v1) for a program that implements the node itself. A node from
// package broker does not need it.
package logapi

import (
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/frontend/logapi"
)

// The service, and the types of its methods.
type (
	Found    = logapi.Found
	Hit      = logapi.Hit
	Node     = logapi.Node
	Replica  = logapi.Replica
	Replicas = logapi.Replicas
	Search   = logapi.Search
	Service  = logapi.Service
)

// LongestWait is how long Consume waits for a record, at most.
const LongestWait = logapi.LongestWait

// New makes a service.
func New(node Node, log *zap.Logger) *Service { return logapi.New(node, log) }
