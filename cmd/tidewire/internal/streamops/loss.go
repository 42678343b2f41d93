package streamops

import (
	"context"
	"fmt"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/catalog/impact"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// EstimateLoss estimates how much the limits in keep delete from a stream.
func EstimateLoss(
	ctx context.Context, cn *cli.Connection, st *adminv1.Stream, keep *adminv1.Retention,
) (out impact.Loss, err error) {
	err = cn.Call(ctx, func(ctx context.Context, cl *client.Client) error {
		out = impact.Estimate(ctx, cl, st, keep)
		return nil
	})
	out.AddQueues(st.Name, keep, func(r *adminv1.ListConsumersRequest) (page *adminv1.ListConsumersResponse, err error) {
		err = cn.Consumers(ctx, "", func(ctx context.Context, s adminv1.ConsumerServiceClient) (err error) {
			page, err = s.ListConsumers(ctx, r)
			return err
		})
		return page, err
	})
	return out, err
}

// ArchivedText says what a stream has in the object store, to follow its size on disk. It is empty for a stream without
// tiering.
func ArchivedText(st *adminv1.Stream) string {
	bytes := st.GetDeletedArchivedBytes()
	for _, p := range st.GetPartitionStates() {
		bytes += p.ArchivedBytes
	}
	switch {
	case st.GetTiering() == nil:
		return ""
	case bytes == 0: // the store or a partition may not have answered
		return " on disk, and what it has in object storage"
	}
	return " on disk and " + prose.Size(bytes) + " in object storage"
}

// RemovedRecords says what happens to the records of a stream that is deleted. described is st in the admin API, or nil.
func RemovedRecords(st *client.Stream, described *adminv1.Stream, purge bool) string {
	how := "kept on disk for streams.delete-grace, 24 hours by default"
	if purge {
		how = "permanently removed now"
	}
	if UnknownPartitions(st) > 0 {
		return fmt.Sprintf("Its records, whose number is currently unknown, will be %s.", how)
	}
	j := ToJSON(st)
	size := prose.Size(st.Bytes()) + ArchivedText(described)
	j.SetExact(described)
	if j.AtMost {
		return fmt.Sprintf("Its records (at most %s; %s) will be %s.", prose.Count(j.Records), size, how)
	}
	return fmt.Sprintf("Its %s (%s) will be %s.", prose.Plural(j.Records, "record"), size, how)
}
