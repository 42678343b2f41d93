package main

import (
	"context"
	"fmt"

	"google.golang.org/grpc"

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

// restoreLosses has the restored stream with an id report the gaps of recoveries that st has reported.
func (t *restoreTarget) restoreLosses(ctx context.Context, id uint64, st *backup.Stream) error {
	for number, p := range st.Partitions {
		for _, r := range p.Lost {
			if !r.Skipped() {
				continue
			}
			request := &adminv1.RestoreRecordsRequest{Id: id, Partition: uint32(number), LostOffset: r.End - 1}
			err := t.patiently(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
				_, err := adminv1.NewStreamServiceClient(conn).RestoreRecords(ctx, request)
				return err
			})
			if err != nil {
				return adminProblem(explain.StreamRequest, fmt.Sprintf("partition %d was not restored completely", number), err)
			}
		}
	}
	return nil
}
