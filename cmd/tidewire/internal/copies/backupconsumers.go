package copies

import (
	"context"
	"fmt"
	"math"
	"slices"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/backup"
	"github.com/tidewire/tidewire/internal/backup/saved"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// savedPartitions holds the state of the consumers in each partition, for a new backup.
//
// The command saves the consumers of all streams before it fixes the end offset of any. So the backup has every
// record that a consumer has acked, and all that was published before that ack, such as a dead letter or a
// forwarded result.
type savedPartitions map[wire.PartitionRef]*savedPartition

// savedPartition is the result of SavePartition for one partition, over all pages.
type savedPartition struct {
	stream    *adminv1.Stream
	number    uint32
	consumers []backup.Consumer
	removals  uint64 // see backup.Partition.Removals
	withheld  bool   // the node has left out consumers that the user may not see
	refused   string // the node's reason if it has refused the call
}

// savingRounds is how often a backup saves the consumers of partitions that have appeared meanwhile.
const savingRounds = 3

// savesAtOnce is how many calls of SavePartition run concurrently.
const savesAtOnce = 16

// listAndSaveConsumers lists the streams for a backup, as listForBackup does, and adds their consumers to the map
// [into]. It lists the streams again after saving, because an acked job may have published its result to a new stream.
func listAndSaveConsumers(
	ctx context.Context, cn *cli.Connection, named []string, into savedPartitions, note func(string),
) (all []*adminv1.Stream, names []string, err error) {
	for round := 0; ; round++ {
		all, names, err = listForBackup(ctx, cn, named, note)
		if err != nil || round == savingRounds {
			return all, names, err
		}
		var missing []*savedPartition
		for _, st := range all {
			excluded := len(names) > 0 && !slices.Contains(names, st.Name)
			beingRestored := st.Restoring && st.Mirror == nil
			if excluded || beingRestored {
				continue
			}
			for n := range st.Partitions {
				ref := wire.PartitionRef{Stream: st.Id, Partition: n}
				if into[ref] == nil {
					into[ref] = &savedPartition{stream: st, number: n}
					missing = append(missing, into[ref])
				}
			}
		}
		if len(missing) == 0 {
			return all, names, nil
		}
		for some := range slices.Chunk(missing, savesAtOnce) {
			saveAll := func(ctx context.Context, s adminv1.BackupServiceClient) error {
				var calls errgroup.Group
				for _, p := range some {
					calls.Go(func() error { return p.save(ctx, s) })
				}
				return calls.Wait()
			}
			if err := cn.Backups(ctx, "there is no new backup", saveAll); err != nil {
				return nil, nil, err
			}
		}
	}
}

// save fetches the consumers of the partition into p. It discards the result of an earlier attempt.
func (p *savedPartition) save(ctx context.Context, s adminv1.BackupServiceClient) error {
	*p = savedPartition{stream: p.stream, number: p.number}
	request := &adminv1.SavePartitionRequest{Id: p.stream.Id, Partition: p.number}
	for {
		page, err := s.SavePartition(ctx, request, grpc.MaxCallRecvMsgSize(math.MaxInt32))
		failure := status.Convert(err).Proto()
		switch status.Code(err) {
		case codes.OK:
		case codes.FailedPrecondition, codes.NotFound: // the backup leaves out a deleted stream
			p.refused = failure.Message
			return nil
		default:
			failure.Message = fmt.Sprintf("stream %s, partition %d: %s", p.stream.Name, p.number, failure.Message)
			return status.ErrorProto(failure)
		}
		for _, data := range page.Consumers {
			c, err := saved.Decode(data)
			if err != nil {
				return err
			}
			p.consumers = append(p.consumers, backup.Consumer{Name: c.Name, Data: data})
		}
		p.removals = page.Removals
		p.withheld = p.withheld || page.Withheld
		request.PageToken = page.NextPageToken
		if request.PageToken == "" {
			return nil
		}
	}
}

// addTo copies the saved consumers into a stream of the backup, and tells the user of any that are missing.
func (all savedPartitions) addTo(st *backup.Stream, note func(string)) {
	st.AllConsumers = true
	for n := range st.Partitions {
		p := all[wire.PartitionRef{Stream: st.ID, Partition: uint32(n)}]
		switch {
		case p == nil:
			note(fmt.Sprintf("stream %s has partitions that are newer than the backup: it lacks their consumers", st.Name))
			st.AllConsumers = false
			continue
		case p.refused != "":
			note("the backup lacks the consumers, and may have erased records unless you give --full: " + p.refused)
			st.AllConsumers = false
			continue
		case p.withheld:
			note(fmt.Sprintf("stream %s has consumers that read more subjects than you may: the backup lacks them", st.Name))
			st.AllConsumers = false
		}
		st.Created = p.stream.CreateTime.AsTime().UnixMilli()
		st.Partitions[n].Consumers = p.consumers
		st.Partitions[n].Removals = p.removals
	}
}
