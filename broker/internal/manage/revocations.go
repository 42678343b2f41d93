package manage

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/cluster"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/creds"
)

func revocationToProto(r *cluster.Revocation) *adminv1.Revocation {
	return &adminv1.Revocation{KeyId: r.Key, Role: string(r.Role), Who: r.Name, Node: r.Node, RevokeTime: timestamppb.New(time.UnixMilli(r.Time))}
}

// RevokeCertificate implements adminv1.AccessServiceServer.
func (a *accessService) RevokeCertificate(ctx context.Context, r *adminv1.RevokeCertificateRequest) (*adminv1.RevokeCertificateResponse, error) {
	asked := cluster.Revocation{Key: r.KeyId, Role: creds.Role(r.Role), Name: r.Who, Node: r.Node}
	if !creds.IsKeyID(r.KeyId) {
		r.KeyId = "" // it may be a secret by mistake, and the audit log takes the request from here
	}
	if a.manager.Certs == nil {
		return nil, admin.ErrNoCertificates
	}
	var down []uint64
	up := a.manager.peers.ConnectedServers()
	for id, n := range a.manager.Catalog.State().Nodes {
		if !slices.Contains(up, n.Server()) {
			down = append(down, id)
		}
	}
	slices.Sort(down)
	revoked, err := a.manager.Catalog.Revoke(ctx, asked, calls.Caller(ctx).Key, r.Force, down...)
	if err != nil {
		return nil, err
	}
	return &adminv1.RevokeCertificateResponse{Revocation: revocationToProto(revoked)}, nil
}

// ListRevocations implements adminv1.AccessServiceServer.
func (a *accessService) ListRevocations(context.Context, *adminv1.ListRevocationsRequest) (*adminv1.ListRevocationsResponse, error) {
	all := slices.Clone(a.manager.Catalog.State().CurrentAccess().Revoked)
	slices.SortStableFunc(all, func(a, b cluster.Revocation) int { return cmp.Compare(a.Time, b.Time) })
	out := &adminv1.ListRevocationsResponse{}
	for i := range all {
		out.Revocations = append(out.Revocations, revocationToProto(&all[i]))
	}
	return out, nil
}
