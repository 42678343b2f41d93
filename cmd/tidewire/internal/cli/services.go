package cli

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/internal/text/explain"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// This file has shortcuts for calling the services of the admin API. The parameter "what" is the start of the error
// message, such as "the quotas cannot be read".

// Access calls f with a client of the service for ACLs and tokens.
func (cn *Connection) Access(
	ctx context.Context, what string, f func(context.Context, adminv1.AccessServiceClient) error,
) error {
	return cn.AdminCall(ctx, explain.AccessRequest, what, func(ctx context.Context, conn *grpc.ClientConn) error {
		return f(ctx, adminv1.NewAccessServiceClient(conn))
	})
}

// DeletedStreams returns the streams that are deleted, but not purged yet.
func DeletedStreams(ctx context.Context, s adminv1.StreamServiceClient) ([]*adminv1.Stream, error) {
	all, _, err := ListStreams(ctx, s, &adminv1.ListStreamsRequest{ShowDeleted: true, ShowPartitions: true})
	return slices.DeleteFunc(all, func(st *adminv1.Stream) bool { return st.DeleteTime == nil }), err
}

// ConsumerList is all pages of an adminv1.ListConsumersResponse.
type ConsumerList struct {
	All        []*adminv1.Consumer
	Unanswered []string // partitions, as STREAM/NUMBER
	InCatalog  bool
}

// ListConsumers returns all consumers, and the names of the partitions that did not answer.
func ListConsumers(ctx context.Context, s adminv1.ConsumerServiceClient, separate bool) (list ConsumerList, err error) {
	known := make(map[string]bool)
	token := ""
	for {
		page, err := s.ListConsumers(ctx, &adminv1.ListConsumersRequest{PageSize: 1000, PageToken: token,
			Separate: separate})
		if err != nil {
			return ConsumerList{}, err
		}
		list.All = append(list.All, page.Consumers...)
		list.InCatalog = page.InCatalog
		for _, u := range page.Unanswered {
			for _, partition := range u.Partitions {
				if name := fmt.Sprintf("%s/%d", u.Stream, partition); !known[name] {
					known[name] = true
					list.Unanswered = append(list.Unanswered, name)
				}
			}
		}
		token = page.NextPageToken
		if token == "" {
			return list, nil
		}
	}
}

// ListStreams returns the streams of all pages of r. partial says that the cluster has more than the user may see.
func ListStreams(
	ctx context.Context, s adminv1.StreamServiceClient, r *adminv1.ListStreamsRequest,
) (all []*adminv1.Stream, partial bool, err error) {
	r.PageSize = 1000
	for {
		page, err := s.ListStreams(ctx, r)
		if err != nil {
			return nil, false, err
		}
		all = append(all, page.Streams...)
		r.PageToken = page.NextPageToken
		if r.PageToken == "" {
			return all, page.Partial, nil
		}
	}
}

// Stream asks the admin API for a stream. It returns nil if that fails.
func (cn *Connection) Stream(ctx context.Context, r *adminv1.GetStreamRequest) (st *adminv1.Stream) {
	_ = cn.Admin(ctx, "", func(ctx context.Context, s adminv1.StreamServiceClient) error {
		got, err := s.GetStream(ctx, r)
		st = got.GetStream()
		return err
	})
	return st
}

// Backups calls f with a client of the backup service.
func (cn *Connection) Backups(
	ctx context.Context, what string, f func(context.Context, adminv1.BackupServiceClient) error,
) error {
	return cn.AdminCall(ctx, explain.StreamRequest, what, func(ctx context.Context, conn *grpc.ClientConn) error {
		return f(ctx, adminv1.NewBackupServiceClient(conn))
	})
}

// Consumers calls f with a client of the consumer service.
func (cn *Connection) Consumers(
	ctx context.Context, what string, f func(context.Context, adminv1.ConsumerServiceClient) error,
) error {
	return cn.AdminCall(ctx, explain.ConsumerRequest, what, func(ctx context.Context, conn *grpc.ClientConn) error {
		return f(ctx, adminv1.NewConsumerServiceClient(conn))
	})
}

// Consumer asks for a consumer by its name.
func (cn *Connection) Consumer(ctx context.Context, what, name string) (one *adminv1.Consumer, err error) {
	err = cn.Consumers(ctx, what, func(ctx context.Context, s adminv1.ConsumerServiceClient) error {
		got, err := s.GetConsumer(ctx, &adminv1.GetConsumerRequest{Consumer: name})
		one = got.GetConsumer()
		return err
	})
	return one, err
}

// Quotas calls f with a client of the quota service.
func (cn *Connection) Quotas(
	ctx context.Context, what string, f func(context.Context, adminv1.QuotaServiceClient) error,
) error {
	return cn.AdminCall(ctx, explain.AccessRequest, what, func(ctx context.Context, conn *grpc.ClientConn) error {
		return f(ctx, adminv1.NewQuotaServiceClient(conn))
	})
}
