// Package logapi lets a program serve LogService (proto/log/v1) for a Node of its own. It has only released names: the
// service is in broker/internal/frontend/logapi, and a node of package broker does not use this package.
package logapi

import (
	"github.com/tidewire/tidewire/broker/internal/frontend/logapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/records"
)

// The service, its view of a node, and the searches of the console.
type (
	Service  = logapi.Service
	Replicas = logapi.Replicas
	Replica  = logapi.Replica
	Search   = logapi.Search
	Found    = logapi.Found
	Hit      = logapi.Hit
	Loss     = logapi.Loss
)

// LongestWait is how long Consume waits for a record, at most.
const LongestWait = records.LongestWait

// NewInside is for this module. Other programs call New.
func NewInside(node logapi.Node, rs *records.Service) *Service { return logapi.New(node, rs) }
