package copies

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/internal/text/explain"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// restoreTarget is the cluster that gets the records, as a backup.Target.
type restoreTarget struct {
	clusterAdmin
	client  *client.Client
	resumed map[string]bool // the streams that an interrupted restore has created; set by checkNamesAvailable
}

// Restore implements backup.Target.
func (t *restoreTarget) Restore(
	ctx context.Context, stream uint64, partition int, runs []byte, end, start uint64,
) (uint64, error) {
	got, err := t.RestoreRecords(ctx, &adminv1.RestoreRecordsRequest{
		Id:          stream,
		Partition:   uint32(partition),
		Runs:        runs,
		EndOffset:   end,
		StartOffset: start,
	})
	return got.GetEndOffset(), err
}

// RestoreRecords sends one request, with retries. Package backup uses it to keep several calls for a partition in
// flight.
func (t *restoreTarget) RestoreRecords(
	ctx context.Context, request *adminv1.RestoreRecordsRequest,
) (*adminv1.RestoreRecordsResponse, error) {
	var got *adminv1.RestoreRecordsResponse
	err := t.withRetry(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		got, err = adminv1.NewStreamServiceClient(conn).RestoreRecords(ctx, request)
		return err
	})
	if err != nil && ctx.Err() == nil {
		err = cli.AdminProblem(explain.StreamRequest,
			fmt.Sprintf("partition %d was not restored completely", request.Partition), err)
	}
	return got, err
}

// Last implements backup.Target. It returns the run with the record before the offset end, or nil if there is none.
func (t *restoreTarget) Last(ctx context.Context, stream string, partition int, end uint64) (*wire.Run, error) {
	ctx, cancel := link.WithStallTimeout(ctx, max(t.cn.Timeout, restoreTimeout), context.DeadlineExceeded)
	defer cancel()
	got, err := t.client.FetchRuns(ctx, stream, uint32(partition), end-1)
	if errors.Is(err, client.ErrDataLoss) { // the partition ends with a gap
		return nil, nil
	}
	if err != nil || len(got.Runs) == 0 {
		return nil, err
	}
	return &got.Runs[0], nil
}
