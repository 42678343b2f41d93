package admin

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// SavePartition implements adminv1.BackupServiceServer.
func (s *Server) SavePartition(
	ctx context.Context, r *adminv1.SavePartitionRequest,
) (*adminv1.SavePartitionResponse, error) {
	got, err := s.engineFor(ctx).SavePartition(ctx, r.Id, r.Partition, r.PageToken)
	return &adminv1.SavePartitionResponse{
		Consumers:     got.Consumers,
		NextPageToken: got.Next,
		Withheld:      got.Withheld,
		Removals:      got.Removals,
		Deletions:     got.Deletions,
		Consumed:      got.Consumed,
	}, err
}

// RestoreConsumer implements adminv1.BackupServiceServer.
func (s *Server) RestoreConsumer(
	ctx context.Context, r *adminv1.RestoreConsumerRequest,
) (*adminv1.RestoreConsumerResponse, error) {
	if r.GetRemoveAll() {
		return new(adminv1.RestoreConsumerResponse), s.engineFor(ctx).RemoveRestoredConsumers(ctx, r.Id, r.Partition)
	}
	got, err := s.engineFor(ctx).RestoreConsumer(ctx, r.Id, r.Partition, r.GetConsumer())
	return &adminv1.RestoreConsumerResponse{Halted: got.Halted, StartsOver: got.StartsOver}, err
}

// AddCopy implements adminv1.BackupServiceServer.
func (s *Server) AddCopy(ctx context.Context, r *adminv1.AddCopyRequest) (*adminv1.AddCopyResponse, error) {
	return new(adminv1.AddCopyResponse), s.engineFor(ctx).AddCopy(ctx, r.Id, r.Copy.GetKind(), r.Copy.GetPlace())
}

// ListCopies implements adminv1.BackupServiceServer. Like an erasure, it works without a leader of the catalog.
func (s *Server) ListCopies(ctx context.Context, r *adminv1.ListCopiesRequest) (*adminv1.ListCopiesResponse, error) {
	confirming, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	unconfirmed := s.engine.ConfirmCatalog(confirming)
	st, err := s.livingStream(r.Name)
	if err == nil && r.Subject != "" {
		err = wire.ValidFilter(r.Subject)
	}
	if err != nil {
		return nil, err
	}
	all, partial, err := s.engineFor(ctx).Copies(ctx, st, r.Subject)
	out := &adminv1.ListCopiesResponse{Partial: partial || unconfirmed != nil}
	for _, c := range all {
		one := &adminv1.Copy{Kind: c.Kind, Place: c.Place, By: c.By, Stream: c.Stream}
		if c.Created != 0 {
			one.CreateTime = timestamppb.New(time.UnixMilli(c.Created))
		}
		out.Copies = append(out.Copies, one)
	}
	return out, err
}

// ForgetCopy implements adminv1.BackupServiceServer.
func (s *Server) ForgetCopy(ctx context.Context, r *adminv1.ForgetCopyRequest) (*adminv1.ForgetCopyResponse, error) {
	if err := s.engine.ConfirmCatalog(ctx); err != nil {
		return nil, err
	}
	st, err := s.livingStream(r.Name)
	if err != nil {
		return nil, err
	}
	found, err := s.engineFor(ctx).ForgetCopy(ctx, st, r.Place)
	return &adminv1.ForgetCopyResponse{Found: found}, err
}

// livingStream returns the stream with this name, or an error if it does not exist or is deleted.
func (s *Server) livingStream(name string) (*catalog.Stream, error) {
	if st := s.state().Stream(name); st != nil {
		return st, nil
	}
	return nil, catalog.UnknownStream(name, "does not exist")
}
