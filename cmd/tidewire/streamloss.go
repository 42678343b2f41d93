package main

import (
	"context"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/impact"
	"github.com/tidewire/tidewire/internal/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// mostParts is how many partitions or reasons a preview lists.
const mostParts = 10

// loses estimates how much the limits in keep delete from a stream.
func (cn *connection) loses(ctx context.Context, st *adminv1.Stream, keep *adminv1.Retention) (out impact.Loss, err error) {
	err = cn.call(ctx, func(ctx context.Context, cl *client.Client) error {
		out = impact.Estimate(ctx, cl, st, keep)
		return nil
	})
	out.AddQueues(st.Name, keep, func(r *adminv1.ListConsumersRequest) (page *adminv1.ListConsumersResponse, err error) {
		err = cn.consumers(ctx, "", func(ctx context.Context, s adminv1.ConsumerServiceClient) (err error) {
			page, err = s.ListConsumers(ctx, r)
			return err
		})
		return page, err
	})
	return out, err
}

// archivedText says what a stream has in the object store, to follow its size on disk. It is empty for a stream without tiering.
func archivedText(st *adminv1.Stream) string {
	bytes := st.GetDeletedArchivedBytes()
	for _, p := range st.GetPartitionStates() {
		bytes += p.ArchivedBytes
	}
	switch {
	case st.GetTiering() == nil:
		return ""
	case bytes == 0: // the store or a partition may not have answered
		return " on disk, and what it has in the object store"
	}
	return " on disk and " + prose.Size(bytes) + " in the object store"
}
