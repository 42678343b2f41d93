package console

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/diagnose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// call is something that the page can ask for.
type call struct {
	method  string     // of gRPC; the call needs the same permission, and is counted and audited under this name
	request func() any // returns an empty request
	handle  func(ctx context.Context, request any) (any, error)
}

// callOf makes a call from a typed handler.
func callOf[Request, Answer any](method string, handle func(context.Context, *Request) (Answer, error)) call {
	return call{
		method:  method,
		request: func() any { return new(Request) },
		handle:  func(ctx context.Context, r any) (any, error) { return handle(ctx, r.(*Request)) },
	}
}

// allCalls lists the calls by name. No other method of the node can be reached through the console.
func (c *Console) allCalls() map[string]call {
	return map[string]call{
		"Session":            callOf(adminv1.NodeService_GetNode_FullMethodName, c.session),
		"Pulses":             callOf(adminv1.NodeService_GetForecast_FullMethodName, c.pulses),
		"PastPulses":         callOf(adminv1.NodeService_GetForecast_FullMethodName, c.pastPulses),
		"StreamPast":         callOf(adminv1.StreamService_GetStream_FullMethodName, c.pastOfStream),
		"ConsumerPast":       callOf(adminv1.ConsumerService_GetConsumer_FullMethodName, c.pastOfConsumer),
		"GetClusterForecast": callOf(adminv1.ForecastService_GetClusterForecast_FullMethodName, c.admin.GetClusterForecast),
		"GetCluster":         callOf(adminv1.ClusterService_GetCluster_FullMethodName, c.admin.GetCluster),
		"Examine":            callOf(adminv1.FindingService_Examine_FullMethodName, c.admin.Examine),
		"ListEvents":         callOf(adminv1.EventService_ListEvents_FullMethodName, c.admin.ListEvents),
		"ListMoves":          callOf(adminv1.ClusterService_ListMoves_FullMethodName, c.admin.ListMoves),
		"GetAutopilot":       callOf(adminv1.AutopilotService_GetAutopilot_FullMethodName, c.admin.GetAutopilot),
		"ListStreams":        callOf(adminv1.StreamService_ListStreams_FullMethodName, c.admin.ListStreams),
		"GetStream":          callOf(adminv1.StreamService_GetStream_FullMethodName, c.admin.GetStream),
		"StreamForm":         callOf(adminv1.StreamService_GetStream_FullMethodName, c.streamForm),
		"ParseStream":        callOf(adminv1.NodeService_GetNode_FullMethodName, parseStream),
		"CreateStream":       callOf(adminv1.StreamService_CreateStream_FullMethodName, c.createStream),
		"UpdateStream":       callOf(adminv1.StreamService_UpdateStream_FullMethodName, c.updateStream),
		"ListConsumers":      callOf(adminv1.ConsumerService_ListConsumers_FullMethodName, c.admin.ListConsumers),
		"GetConsumer":        callOf(adminv1.ConsumerService_GetConsumer_FullMethodName, c.admin.GetConsumer),
		"SeekConsumer":       callOf(adminv1.ConsumerService_SeekConsumer_FullMethodName, c.seek),
		"RedriveConsumer":    callOf(adminv1.ConsumerService_RedriveConsumer_FullMethodName, c.redrive),
		"ListFailedJobs":     callOf(adminv1.QueueService_ListFailedJobs_FullMethodName, c.admin.ListFailedJobs),
		"ListClients":        callOf(adminv1.ClientService_ListClients_FullMethodName, c.admin.ListClients),
		"GetClient":          callOf(adminv1.ClientService_GetClient_FullMethodName, c.admin.GetClient),
		"Disconnect":         callOf(adminv1.ClientService_DisconnectClients_FullMethodName, c.disconnect),
		"Search":             callOf(logv1.LogService_Consume_FullMethodName, c.browse),
		"ListDeadLetters":    callOf(logv1.LogService_Consume_FullMethodName, c.listDeadLetters),
		"ListKeys":           callOf(logv1.LogService_Consume_FullMethodName, c.listKeys),
		"GetValue":           callOf(logv1.LogService_GetValue_FullMethodName, c.keyValue),
		"GetHistory":         callOf(logv1.LogService_GetHistory_FullMethodName, c.keyHistory),
		"Produce":            callOf(logv1.LogService_Produce_FullMethodName, c.produce),
		"CheckUpload":        callOf(logv1.LogService_Produce_FullMethodName, c.checkUpload),
	}
}

// session tells the page who the user is, what the console may do, and which cluster this is.
type session struct {
	Who      string `json:"who"`    // empty in a node without certificates
	Method   string `json:"method"` // none, certificate, token or oidc
	Writable bool   `json:"writable"`
	Server   string `json:"server"`
	Node     uint64 `json:"node"`
	Version  string `json:"version"`

	Groups []string `json:"groups"` // that an issuer gives the user

	Others []otherNode `json:"others"` // for when this node stops answering

	Cluster       string            `json:"cluster"`
	Mirrors       *diagnose.Mirrors `json:"mirrors"`       // nil: no stream is a mirror or read-only
	MirrorTrouble string            `json:"mirrorTrouble"` // the kind of the most serious finding about them
}

// otherNode is another node that serves the console.
type otherNode struct {
	Node    uint64 `json:"node"`
	Address string `json:"address"`
}

// session serves the call Session.
func (c *Console) session(ctx context.Context, r *adminv1.GetNodeRequest) (*session, error) {
	got, err := c.admin.GetNode(ctx, r)
	if err != nil {
		return nil, err
	}
	id := calls.Caller(ctx)
	settings := c.settings()
	mirrors := c.admin.Mirrors(ctx)
	others := []otherNode{}
	for _, n := range c.otherNodes(ctx) {
		others = append(others, otherNode{Node: n.ID, Address: n.Address})
	}
	return &session{
		Who:           id.Name,
		Method:        id.Method,
		Writable:      settings.Writable,
		Server:        settings.Server,
		Node:          got.Node.Id,
		Version:       got.Node.Version,
		Others:        others,
		Groups:        id.Groups(),
		Cluster:       settings.Cluster,
		Mirrors:       mirrors,
		MirrorTrouble: mirrors.Trouble(time.Now()),
	}, nil
}

// mayWrite refuses an action if the console is read-only, and notes that in the audit log. A preview changes nothing,
// so it is allowed.
func (c *Console) mayWrite(ctx context.Context, action auth.Action, resource string, preview bool) error {
	if preview || c.settings().Writable {
		return nil
	}
	return c.refuseWrite(ctx, action, resource)
}

// refuseWrite returns the error for a change in a read-only console, and writes it to the audit log.
func (c *Console) refuseWrite(ctx context.Context, action auth.Action, resource string) error {
	err := &auth.DeniedError{
		Identity: calls.Caller(ctx).String(),
		Action:   action,
		Resource: resource,
		Advice:   "the console of this node is read-only, so use the command line, or set console.mode to write",
	}
	c.guard.Audit.Refused(calls.Caller(ctx), action, "", err)
	return err
}

// The calls below change something, so they first check that the console may write.

func (c *Console) seek(ctx context.Context, r *adminv1.SeekConsumerRequest) (*adminv1.SeekConsumerResponse, error) {
	if err := c.mayWrite(ctx, auth.ChangeConsumer, r.Consumer, r.ValidateOnly); err != nil {
		return nil, err
	}
	return c.admin.SeekConsumer(ctx, r)
}

func (c *Console) redrive(
	ctx context.Context, r *adminv1.RedriveConsumerRequest,
) (*adminv1.RedriveConsumerResponse, error) {
	if err := c.mayWrite(ctx, auth.ChangeConsumer, r.Consumer, r.ValidateOnly); err != nil {
		return nil, err
	}
	return c.admin.RedriveConsumer(ctx, r)
}

func (c *Console) disconnect(
	ctx context.Context, r *adminv1.DisconnectClientsRequest,
) (*adminv1.DisconnectClientsResponse, error) {
	const preview = false
	if err := c.mayWrite(ctx, auth.DisconnectClients, "", preview); err != nil {
		return nil, err
	}
	return c.admin.DisconnectClients(ctx, r)
}
