package main

import (
	"context"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/backup"
	"github.com/tidewire/tidewire/internal/explain"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// noteLosses names the records that the cluster had lost before the streams were backed up.
func noteLosses(streams []backup.Stream, note func(string)) {
	for _, st := range streams {
		for number, p := range st.Partitions {
			for _, r := range p.Lost {
				note(fmt.Sprintf("stream %s, partition %d: %s", st.Name, number, r.Loss()))
			}
		}
	}
}

// restoreLosses makes the losses of st open losses of the restored stream. If the cluster cannot store one, that is only
// a note, because the other records are still needed.
func (t *restoreTarget) restoreLosses(ctx context.Context, into *adminv1.Stream, st *backup.Stream, note func(string, ...any)) error {
	for number, p := range st.Partitions {
		for _, r := range p.Lost {
			request := &adminv1.RestoreRecordsRequest{Id: into.Id, Partition: uint32(number), LostStartOffset: r.First, LostEndOffset: r.End}
			err := t.patiently(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
				_, err := adminv1.NewStreamServiceClient(conn).RestoreRecords(ctx, request)
				return err
			})
			if refusal := status.Convert(err); refusal.Code() == codes.FailedPrecondition {
				note("readers of stream %s, partition %d, will not be told of all its losses: %s", into.Name, number, refusal.Message())
			} else if err != nil {
				return adminProblem(explain.StreamRequest, fmt.Sprintf("partition %d was not restored completely", number), err)
			}
		}
	}
	return nil
}
