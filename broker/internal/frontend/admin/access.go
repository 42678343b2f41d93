package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// actions maps each gRPC method to the permission that it needs. The server refuses a method that is missing here, and
// a test checks that none is missing.
var actions = map[string]auth.Action{
	"/tidewire.admin.v1.StreamService/CreateStream":   auth.CreateStream,
	"/tidewire.admin.v1.StreamService/GetStream":      auth.Describe,
	"/tidewire.admin.v1.StreamService/ListStreams":    auth.Describe,
	"/tidewire.admin.v1.StreamService/UpdateStream":   auth.UpdateStream,
	"/tidewire.admin.v1.StreamService/DeleteStream":   auth.DeleteStream,
	"/tidewire.admin.v1.StreamService/UndeleteStream": auth.CreateStream,
	"/tidewire.admin.v1.StreamService/PurgeStream":    auth.DeleteStream,

	"/tidewire.admin.v1.StreamService/EraseRecords": auth.EraseRecords,
	"/tidewire.admin.v1.StreamService/ListErasures": auth.Describe,

	"/tidewire.admin.v1.StreamService/RestoreRecords": auth.CreateStream,

	// without the consumers that the caller may not see
	"/tidewire.admin.v1.BackupService/SavePartition":   auth.Describe,
	"/tidewire.admin.v1.BackupService/RestoreConsumer": auth.CreateStream, // and the permissions that the consumer needs
	"/tidewire.admin.v1.BackupService/AddCopy":         auth.Describe,     // and the permission to read
	"/tidewire.admin.v1.BackupService/ListCopies":      auth.Describe,     // and the permission to erase
	"/tidewire.admin.v1.BackupService/ForgetCopy":      auth.EraseRecords,

	"/tidewire.admin.v1.SourceService/HoldSources":    auth.DescribeNode, // of the streams that the caller may read
	"/tidewire.admin.v1.SourceService/SaveSources":    auth.Describe,     // and the permission to read
	"/tidewire.admin.v1.SourceService/RestoreSources": auth.CreateStream, // and the permissions that the consumers need

	// The calls for several streams ask for the permissions in each.
	"/tidewire.admin.v1.MirrorService/SaveConsumers":   auth.DescribeNode,
	"/tidewire.admin.v1.MirrorService/MirrorConsumers": auth.DescribeNode,
	"/tidewire.admin.v1.MirrorService/ReportMirrors":   auth.DescribeNode,
	"/tidewire.admin.v1.MirrorService/SettleStream":    auth.UpdateStream,

	// The methods also ask for the right to read what the consumer reads.
	"/tidewire.admin.v1.ConsumerService/ListConsumers":             auth.Describe,
	"/tidewire.admin.v1.ConsumerService/GetConsumer":               auth.Describe,
	"/tidewire.admin.v1.ConsumerService/SeekConsumer":              auth.ChangeConsumer,
	"/tidewire.admin.v1.ConsumerService/DeleteConsumer":            auth.ChangeConsumer,
	"/tidewire.admin.v1.ConsumerService/DeleteStreamConsumer":      auth.ChangeConsumer,
	"/tidewire.admin.v1.ConsumerService/RedriveConsumer":           auth.ChangeConsumer,
	"/tidewire.admin.v1.ConsumerAdminService/CreateConsumer":       auth.ChangeConsumer,
	"/tidewire.admin.v1.ConsumerAdminService/UpdateConsumer":       auth.ChangeConsumer,
	"/tidewire.admin.v1.ConsumerAdminService/CheckConsumerFilters": auth.ChangeConsumer,
	"/tidewire.admin.v1.ConsumerAdminService/PauseConsumer":        auth.ChangeConsumer,
	"/tidewire.admin.v1.ConsumerAdminService/ResumeConsumer":       auth.ChangeConsumer,
	"/tidewire.admin.v1.QueueService/RejectRecord":                 auth.ChangeConsumer,
	"/tidewire.admin.v1.QueueService/ListFailedJobs":               auth.Describe,
	"/tidewire.admin.v1.QueueService/DiscardFailedJobs":            auth.ChangeConsumer,
	"/tidewire.admin.v1.QueueService/CheckQueue":                   auth.Describe,

	"/tidewire.admin.v1.NodeService/GetNode":     auth.DescribeNode,
	"/tidewire.admin.v1.NodeService/GetForecast": auth.DescribeNode, // without the streams that the caller may not see

	// without the streams that the caller may not see
	"/tidewire.admin.v1.ForecastService/GetClusterForecast": auth.DescribeNode,

	"/tidewire.admin.v1.ClusterService/GetCluster": auth.DescribeNode,
	// without the streams that the caller may not see
	"/tidewire.admin.v1.ClusterService/GetActivity":        auth.DescribeNode,
	"/tidewire.admin.v1.ClusterService/TransferLeadership": auth.TransferLeadership,
	"/tidewire.admin.v1.ClusterService/DrainNode":          auth.ChangeNodes,
	"/tidewire.admin.v1.ClusterService/UndrainNode":        auth.ChangeNodes,
	"/tidewire.admin.v1.ClusterService/RemoveNode":         auth.ChangeNodes,
	"/tidewire.admin.v1.ClusterService/KeepNode":           auth.ChangeNodes,
	"/tidewire.admin.v1.ClusterService/Rebalance":          auth.ChangeNodes,
	"/tidewire.admin.v1.ClusterService/ListMoves":          auth.DescribeNode,

	"/tidewire.admin.v1.PartitionService/RecoverPartition": auth.ChangeNodes,
	"/tidewire.admin.v1.PartitionService/ListLosses":       auth.DescribeNode, // of a stream that the caller may see
	"/tidewire.admin.v1.PartitionService/DismissLosses":    auth.ChangeNodes,

	"/tidewire.admin.v1.FindingService/Examine": auth.DescribeNode, // without the streams that the caller may not see
	"/tidewire.admin.v1.FindingService/CanStop": auth.DescribeNode,

	"/tidewire.admin.v1.EventService/ListEvents": auth.DescribeNode, // without the events that the caller may not see

	// without the streams that the caller may not see
	"/tidewire.admin.v1.AutopilotService/GetAutopilot": auth.DescribeNode,
	"/tidewire.admin.v1.AutopilotService/SetAutopilot": auth.ChangeNodes,

	"/tidewire.admin.v1.UpgradeService/UpgradeCluster": auth.ChangeNodes,

	"/tidewire.admin.v1.ClientService/ListClients":       auth.DescribeClients,
	"/tidewire.admin.v1.ClientService/GetClient":         auth.DescribeClients,
	"/tidewire.admin.v1.ClientService/DisconnectClients": auth.DisconnectClients,

	"/tidewire.admin.v1.ConfigService/GetConfig":    auth.DescribeConfig,
	"/tidewire.admin.v1.ConfigService/ReloadConfig": auth.ReloadConfig,

	"/tidewire.admin.v1.AccessService/ListRules":   auth.DescribeAccess,
	"/tidewire.admin.v1.AccessService/AddRule":     auth.ChangeAccess,
	"/tidewire.admin.v1.AccessService/RemoveRule":  auth.ChangeAccess,
	"/tidewire.admin.v1.AccessService/Explain":     auth.DescribeAccess,
	"/tidewire.admin.v1.AccessService/WhoAmI":      auth.DescribeNode,
	"/tidewire.admin.v1.AccessService/CreateToken": auth.ChangeAccess,
	"/tidewire.admin.v1.AccessService/ListTokens":  auth.DescribeAccess,
	"/tidewire.admin.v1.AccessService/RevokeToken": auth.ChangeAccess,

	"/tidewire.admin.v1.AccessService/RevokeCertificate": auth.ChangeAccess,
	"/tidewire.admin.v1.AccessService/ListRevocations":   auth.DescribeAccess,

	"/tidewire.admin.v1.QuotaService/ListQuotas":  auth.DescribeNode, // the method leaves out the quotas of others
	"/tidewire.admin.v1.QuotaService/SetQuota":    auth.ChangeAccess,
	"/tidewire.admin.v1.QuotaService/RemoveQuota": auth.ChangeAccess,

	// Every known client has DescribeNode, and so may call these. What it may publish and read is decided when its
	// records get to the node's event loops, as for clients of the native protocol.
	"/tidewire.log.v1.LogService/Produce":       auth.DescribeNode,
	"/tidewire.log.v1.LogService/ProduceStream": auth.DescribeNode,
	"/tidewire.log.v1.LogService/Consume":       auth.DescribeNode,
	"/tidewire.log.v1.LogService/ConsumeStream": auth.DescribeNode,
	"/tidewire.log.v1.LogService/WatchNode":     auth.DescribeNode,
	"/tidewire.log.v1.LogService/GetValue":      auth.DescribeNode,
	"/tidewire.log.v1.LogService/PutValue":      auth.DescribeNode,
	"/tidewire.log.v1.LogService/DeleteValue":   auth.DescribeNode,
	"/tidewire.log.v1.LogService/GetHistory":    auth.DescribeNode,
	"/tidewire.log.v1.LogService/GetImport":     auth.DescribeNode,
	"/tidewire.log.v1.LogService/FinishImport":  auth.DescribeNode,

	"/grpc.health.v1.Health/Check": auth.DescribeNode,
	"/grpc.health.v1.Health/List":  auth.DescribeNode,
	"/grpc.health.v1.Health/Watch": auth.DescribeNode,

	"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo":      auth.DescribeNode,
	"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": auth.DescribeNode,
}

// isReadOnly reports whether an action changes nothing. The audit log leaves such actions out.
func isReadOnly(action auth.Action) bool {
	return action == auth.Describe || action == auth.DescribeNode || action == auth.DescribeConfig ||
		action == auth.DescribeAccess || action == auth.DescribeClients
}

// checkPermission returns an error if a client lacks a permission. It checks for indirect use, because the admin API
// publishes only through consumers.
func (s *Server) checkPermission(id *auth.Identity, action auth.Action, stream string, subjects ...string) error {
	return s.engine.As(*id).MayIndirectly(action, stream, subjects...)
}

// streamVisibility returns a function that reports whether the caller in ctx may see a stream.
func (s *Server) streamVisibility(ctx context.Context) func(*catalog.Stream) bool {
	return s.guard.Sees(calls.Caller(ctx))
}

// authorize returns an error if the caller may not use the method on the stream that the request names. In a request,
// a numeric field "id" must be that of a stream.
func (s *Server) authorize(id *auth.Identity, method string, request any) error {
	action, known := actions[method]
	if !known {
		return &auth.DeniedError{Identity: id.String(), Action: "call", Resource: method}
	}
	if r, ok := request.(interface{ GetId() uint64 }); ok && r.GetId() != 0 {
		// The caller learns nothing of a stream that it may not know, not even the name.
		if st := s.state().Streams[r.GetId()]; st != nil && !s.guard.Sees(id)(st) {
			return s.checkPermission(id, auth.Describe, fmt.Sprintf("#%d", st.ID), st.AllSubjects()...)
		}
	}
	return s.checkPermission(id, action, s.resource(request), s.subjects(request)...)
}

// resource returns the name of the stream that a request is about, or "".
func (s *Server) resource(request any) string {
	if r, ok := request.(interface{ GetId() uint64 }); ok && r.GetId() != 0 {
		if st := s.state().Streams[r.GetId()]; st != nil {
			return st.Name
		}
	}
	return nameOf(request)
}

// subjects returns all subjects that a request concerns: those that its stream captures now, and those that the request
// would add. If the request matches several streams, it concerns the subjects of all of them.
func (s *Server) subjects(request any) (all []string) {
	state := s.state()
	name := nameOf(request)
	var streams []*catalog.Stream
	switch r := request.(type) {
	case *adminv1.CreateStreamRequest:
		all = r.GetStream().GetSubjects()
		if len(all) == 0 {
			all = defaultSubjects(name)
		}
		return slices.Concat(all, r.GetStream().GetFormerSubjects())
	case *adminv1.UpdateStreamRequest:
		all = slices.Clone(r.GetStream().GetSubjects())
	case interface{ GetId() uint64 }:
		if r.GetId() != 0 {
			if st := state.Streams[r.GetId()]; st != nil {
				return st.AllSubjects()
			}
			return nil
		}
		if _, isGet := request.(*adminv1.GetStreamRequest); !isGet { // undelete or purge
			streams = state.DeletedStreams(name)
		}
	}
	if name == "" {
		return all
	}
	if st := state.Stream(name); st != nil {
		streams = append(streams, st)
	}
	for _, st := range streams {
		all = append(all, st.AllSubjects()...)
	}
	if len(streams) == 0 { // only a caller that could create the stream learns that it does not exist
		all = append(all, defaultSubjects(name)...)
	}
	return all
}

// defaultSubjects returns the subjects that a new stream captures by default.
func defaultSubjects(name string) []string { return []string{name, name + ".>"} }

// audit writes a call that changes something to the audit log.
func (s *Server) audit(id *auth.Identity, method string, request any, err error) {
	_, isRestore := request.(*adminv1.RestoreRecordsRequest)
	// After one error, a mirror cancels all its calls.
	unremarkable := err == nil || errors.Is(err, context.Canceled)
	routineRestore := isRestore && unremarkable // the audit log already has the stream's creation
	if isReadOnly(actions[method]) || routineRestore {
		return
	}
	if errors.Is(err, auth.ErrDenied) { // the refusal is already in the audit log
		return
	}
	s.guard.Audit.Acted(id, method[strings.LastIndexByte(method, '/')+1:], s.resource(request), detailsOf(request), err)
}
