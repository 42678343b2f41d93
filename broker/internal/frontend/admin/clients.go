package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/internal/timeline"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// ListClients implements adminv1.ClientServiceServer. The token of a page is the id of its last client.
func (s *Server) ListClients(ctx context.Context, r *adminv1.ListClientsRequest) (*adminv1.ListClientsResponse, error) {
	state := s.state()
	_, validToken := roster.NodeOf(r.PageToken)
	switch {
	case r.PageSize < 0:
		return nil, badField("page_size", "%d is below 0", r.PageSize)
	case r.PageToken != "" && !validToken:
		return nil, badField("page_token", "did not come from ListClients: begin without one")
	case r.Door != "" && !slices.Contains(roster.Protocols, r.Door):
		return nil, badField("door", "must be one of %s", strings.Join(roster.Protocols, ", "))
	case r.Node != 0 && state.Nodes[r.Node] == nil && r.Node != s.env.Identity.Node:
		return nil, badField("node", "the cluster has no node %d", r.Node)
	}
	q := &roster.Query{
		Node:   r.Node,
		User:   r.User,
		Door:   r.Door,
		Stream: r.Stream,
		After:  r.PageToken,
		Limit:  min(cmp.Or(int(r.PageSize), defaultPage), maxPage),
	}
	if r.Stream != "" {
		st := state.Stream(r.Stream)
		if st == nil {
			return nil, &wire.Error{
				Code:    wire.CodeUnknownStream,
				Stream:  r.Stream,
				Message: fmt.Sprintf("there is no stream %.255q", r.Stream),
			}
		}
		q.Subjects = st.AllSubjects()
	}
	found, err := s.engine.AskClients(ctx, q)
	if err != nil {
		return nil, err
	}
	out := &adminv1.ListClientsResponse{Clients: clientsOf(found), Unlisted: unlistedOf(found)}
	if found.Count > len(found.Clients) {
		out.NextPageToken = found.Clients[len(found.Clients)-1].ID
	}
	return out, nil
}

// GetClient implements adminv1.ClientServiceServer.
func (s *Server) GetClient(ctx context.Context, r *adminv1.GetClientRequest) (*adminv1.GetClientResponse, error) {
	if err := validClientIDs("client_id", r.ClientId); err != nil {
		return nil, err
	}
	found, err := s.engine.AskClients(ctx, &roster.Query{IDs: []string{r.ClientId}, Limit: 1, Uses: true})
	switch {
	case err != nil:
		return nil, err
	case len(found.Silent) > 0:
		return nil, &failure{
			id:      explain.ClientsUnlisted,
			reason:  "CLIENTS_UNLISTED",
			code:    codes.Unavailable,
			message: fmt.Sprintf("node %d does not answer", found.Silent[0]),
		}
	case len(found.Clients) == 0:
		return nil, &failure{
			id:      explain.UnknownClient,
			reason:  "UNKNOWN_CLIENT",
			code:    codes.NotFound,
			message: fmt.Sprintf("client %s is not connected", r.ClientId),
		}
	}
	info := &found.Clients[0]
	out := clientsOf(found)[0]
	for _, u := range info.Uses {
		out.Uses = append(out.Uses, &adminv1.ClientUse{
			Kind:     u.Kind,
			Stream:   u.Stream,
			Subject:  u.Subject,
			Consumer: u.Consumer,
		})
	}
	out.MoreUses = info.MoreUses
	return &adminv1.GetClientResponse{Client: out}, nil
}

// DisconnectClients implements adminv1.ClientServiceServer.
func (s *Server) DisconnectClients(
	ctx context.Context, r *adminv1.DisconnectClientsRequest,
) (*adminv1.DisconnectClientsResponse, error) {
	switch {
	case (len(r.ClientIds) == 0) == (r.User == ""):
		return nil, badField("client_ids", "give either ids or a user")
	case len(r.ClientIds) > maxPage:
		return nil, badField("client_ids", "has %d ids, limit %d", len(r.ClientIds), maxPage)
	}
	if err := validClientIDs("client_ids", r.ClientIds...); err != nil {
		return nil, err
	}
	found, err := s.engine.AskClients(ctx, &roster.Query{IDs: r.ClientIds, User: r.User, Limit: maxPage, Disconnect: true})
	if err != nil {
		return nil, err
	}
	if found.Count > 0 {
		e := timeline.Event{Kind: timeline.ClientsDisconnected, Detail: "(" + prose.Plural(found.Count, "connection") + ")"}
		if len(found.Clients) > 0 {
			e.Holder = found.Clients[0].Identity.Name
		}
		if r.User != "" {
			e.Detail = "of user " + r.User + " " + e.Detail
		}
		s.recordEvent(ctx, e)
	}
	return &adminv1.DisconnectClientsResponse{
		Clients:  clientsOf(found),
		Count:    uint64(found.Count),
		Unlisted: unlistedOf(found),
	}, nil
}

func validClientIDs(field string, ids ...string) error {
	for _, id := range ids {
		if _, ok := roster.NodeOf(id); !ok {
			return badField(field,
				"%.40q is not the id of a client, such as 2-k7m3xq4abd: `tidewire client ls` shows the ids", id)
		}
	}
	return nil
}

// clientsOf returns the clients of an answer, without their uses.
func clientsOf(a roster.Answer) (all []*adminv1.Client) {
	traffic := func(t roster.Traffic) *adminv1.ClientTraffic {
		return &adminv1.ClientTraffic{Records: t.Records, Bytes: t.Bytes, RecordRate: t.RecordRate, ByteRate: t.ByteRate}
	}
	for _, c := range a.Clients {
		all = append(all, &adminv1.Client{
			Id:          c.ID,
			Node:        c.Node,
			Door:        c.Door,
			Address:     c.Identity.Remote.String(),
			User:        c.Identity.Name,
			Method:      c.Identity.Method,
			TokenId:     c.Identity.Token,
			Name:        c.Name,
			ConnectTime: timestamppb.New(c.Since),
			Idle:        durationpb.New(c.Idle),
			Published:   traffic(c.Published),
			Read:        traffic(c.Read),
		})
	}
	return all
}

// unlistedOf returns the nodes that did not answer, and whose clients are therefore missing.
func unlistedOf(a roster.Answer) (all []*adminv1.UnlistedNode) {
	for _, node := range slices.Sorted(slices.Values(a.Silent)) {
		all = append(all, &adminv1.UnlistedNode{Node: node})
	}
	return all
}
