// Package admin serves the gRPC services of a node (docs/reference/admin-api.md) for a program that implements the node
// itself. A node from package broker does not need it.
package admin

import (
	"context"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/api"
	"github.com/tidewire/tidewire/broker/internal/frontend/admin"
)

// The server, and the types that only it uses.
type (
	Access      = admin.Access
	Cluster     = admin.Cluster
	ClusterInfo = admin.ClusterInfo
	Config      = admin.Config
	Consumers   = admin.Consumers
	Erasures    = admin.Erasures
	Info        = admin.Info
	Limit       = admin.Limit
	Member      = admin.Member
	Metrics     = admin.Metrics
	Mover       = admin.Mover
	Node        = admin.Node
	Recoverer   = admin.Recoverer
	Replica     = admin.Replica
	Server      = admin.Server
)

// Requests to a node, and its answers.
type (
	ConsumerChange       = api.ConsumerChange
	ConsumerState        = api.ConsumerState
	DeadLetters          = api.DeadLetters
	Decision             = api.Decision
	Erase                = api.Erase
	ErasingReplica       = api.ErasingReplica
	Erasure              = api.Erasure
	Move                 = api.Move
	Moved                = api.Moved
	RecoveryPlan         = api.RecoveryPlan
	RecoveryRefusedError = api.RecoveryRefusedError
	Redrive              = api.Redrive
	Redriven             = api.Redriven
	Reject               = api.Reject
	Rejected             = api.Rejected
	Restore              = api.Restore
	Setting              = api.Setting
	Settings             = api.Settings
	SilentPartition      = api.SilentPartition
	TransferRequest      = api.TransferRequest
	UnfinishedRecord     = api.UnfinishedRecord
	Work                 = api.Work
)

// The roles of a replica.
const (
	RoleLeader  = admin.RoleLeader
	RoleLearner = admin.RoleLearner
	RoleVoter   = admin.RoleVoter
)

// RedriveSuffix follows the name of a queue in the name of the queue that remembers its redriven dead letters.
const RedriveSuffix = api.RedriveSuffix

// Errors of AccessService.
var (
	ErrNoCA           = api.ErrNoCA
	ErrNoCertificates = admin.ErrNoCertificates
	ErrNoTokens       = admin.ErrNoTokens
)

// New makes a server, which Serve starts.
func New(cfg Config) *Server { return admin.New(cfg) }

// Caller returns who makes a call. ctx is the one that the method gets.
func Caller(ctx context.Context) *auth.Identity { return admin.Caller(ctx) }
