// Package admin lets a program serve the gRPC services of Tidewire for a Node of its own. It has only released names:
// the services are in broker/internal/frontend/admin, and a node of package broker does not use this package.
package admin

import (
	"github.com/tidewire/tidewire/broker/internal/api"
	"github.com/tidewire/tidewire/broker/internal/frontend/admin"
)

// The server, and what it asks of a node.
type (
	Server      = admin.Server
	Info        = admin.Info
	Limit       = admin.Limit
	Cluster     = admin.Cluster
	ClusterInfo = admin.ClusterInfo
	Member      = admin.Member
	Replica     = admin.Replica
	Mover       = admin.Mover
	Recoverer   = admin.Recoverer
	Consumers   = admin.Consumers
	Erasures    = admin.Erasures
)

// The requests to a node, and their results.
type (
	Decision             = api.Decision
	TransferRequest      = api.TransferRequest
	Work                 = api.Work
	Move                 = api.Move
	RecoveryRefusedError = api.RecoveryRefusedError
	RecoveryPlan         = api.RecoveryPlan
	ConsumerChange       = api.ConsumerChange
	SilentPartition      = api.SilentPartition
	ConsumerState        = api.ConsumerState
	UnfinishedRecord     = api.UnfinishedRecord
	Moved                = api.Moved
	Redrive              = api.Redrive
	Redriven             = api.Redriven
	DeadLetters          = api.DeadLetters
	Reject               = api.Reject
	Rejected             = api.Rejected
	Erase                = api.Erase
	Erasure              = api.Erasure
	ErasingReplica       = api.ErasingReplica
	Restore              = api.Restore
	Settings             = api.Settings
	Setting              = api.Setting
)

// The role of a replica in its group.
const (
	RoleLeader  = admin.RoleLeader
	RoleVoter   = admin.RoleVoter
	RoleLearner = admin.RoleLearner
)

// RedriveSuffix ends the name of the queue that remembers which dead letters were published again.
const RedriveSuffix = api.RedriveSuffix

// Errors of a node that lacks certificates or the key of its CA.
var (
	ErrNoCA           = api.ErrNoCA
	ErrNoTokens       = admin.ErrNoTokens
	ErrNoCertificates = admin.ErrNoCertificates
)
