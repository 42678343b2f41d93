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

// savedPartitions has the consumers for a new backup.
//
// The command saves the consumers of all streams before it marks the end of any. So the backup has every record that a
// consumer has acked, and all that was published before that ack, such as a dead letter or a forwarded result.
type savedPartitions map[wire.PartitionRef]*savedPartition

// savedPartition is the answer to SavePartition.
type savedPartition struct {
	stream    *adminv1.Stream
	number    uint32
	consumers []backup.Consumer
	removals  uint64
	withheld  bool
	refused   string // why the cluster cannot tell
}

// savingRounds is how often a backup saves the consumers of partitions that have appeared meanwhile.
const savingRounds = 3

// chosenWithConsumers does what chosen does, and saves the consumers. It lists the streams last, because the result
// of an acked job may be in a new one.
func chosenWithConsumers(ctx context.Context, cn *cli.Connection, named []string, into savedPartitions, note func(string)) (all []*adminv1.Stream, names []string, err error) {
	for round := 0; ; round++ {
		if all, names, err = chosen(ctx, cn, named, note); err != nil || round == savingRounds {
			return all, names, err
		}
		var missing []*savedPartition
		for _, st := range all {
			if len(names) > 0 && !slices.Contains(names, st.Name) || st.Restoring && st.Mirror == nil {
				continue
			}
			for n := range st.Partitions {
				if ref := (wire.PartitionRef{Stream: st.Id, Partition: n}); into[ref] == nil {
					into[ref] = &savedPartition{stream: st, number: n}
					missing = append(missing, into[ref])
				}
			}
		}
		if len(missing) == 0 {
			return all, names, nil
		}
		for some := range slices.Chunk(missing, 16) {
			if err := cn.Backups(ctx, "there is no new backup", func(ctx context.Context, s adminv1.BackupServiceClient) error {
				var asking errgroup.Group
				for _, p := range some {
					asking.Go(func() error { return p.save(ctx, s) })
				}
				return asking.Wait()
			}); err != nil {
				return nil, nil, err
			}
		}
	}
}

func (p *savedPartition) save(ctx context.Context, s adminv1.BackupServiceClient) error {
	*p = savedPartition{stream: p.stream, number: p.number}
	for request := (&adminv1.SavePartitionRequest{Id: p.stream.Id, Partition: p.number}); ; {
		page, err := s.SavePartition(ctx, request, grpc.MaxCallRecvMsgSize(math.MaxInt32))
		switch told := status.Convert(err).Proto(); status.Code(err) {
		case codes.OK:
		case codes.FailedPrecondition, codes.NotFound: // the backup leaves out a deleted stream
			p.refused = told.Message
			return nil
		default:
			told.Message = fmt.Sprintf("stream %s, partition %d: %s", p.stream.Name, p.number, told.Message)
			return status.ErrorProto(told)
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

// addTo gives a stream of the backup its consumers.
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
