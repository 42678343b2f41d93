package copies

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/backup"
	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/internal/backup/saved"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// consumerPlan has the consumers that a restored stream gets.
type consumerPlan struct {
	partitions [][]*saved.Consumer // by partition number
	names      map[string]bool     // of all consumers in partitions
	complete   bool                // the plan has every consumer that the stream had
}

// planConsumers decides which consumers each stream gets, and with which acks. With --until, the acks come from an
// earlier backup, unless --keep-acks is given.
func (f *restoreFlags) planConsumers(
	ctx context.Context, store objects.Store, m *backup.Manifest, streams []backup.Stream, note func(string, ...any),
) (plans []consumerPlan, err error) {
	rewinds := !f.untilTime.IsZero() && !f.keepAcks && !f.noConsumers && !m.EndsBefore(f.untilTime)
	var earlier map[string]*backup.Manifest
	if rewinds {
		earlier, err = m.AcksBefore(ctx, store, streams, f.untilTime)
		if err != nil {
			return nil, err
		}
	}
	for i := range streams {
		st := &streams[i]
		var acks *backup.Stream // the stream whose acks the consumers get; nil: this one
		switch old := earlier[st.Name]; {
		case !rewinds || len(st.Consumers()) == 0: // keep the acks of this backup
		case old == nil:
			acks = new(backup.Stream) // it has no acks
			note("the consumers of stream %s begin at its first record, "+
				"because no backup has their acks from before --until; see --keep-acks", st.Name)
		default:
			acks = old.Stream(st.Name)
			note("the consumers of stream %s get the acks of backup %s, the last one before --until; see --keep-acks",
				st.Name, old.ID)
		}
		if st.Consumed && !f.untilTime.IsZero() && !m.EndsBefore(f.untilTime) {
			note("stream %s removes acked records, so backup %s lacks the jobs that were acked after --until, "+
				"and they cannot run again; "+
				"an earlier backup may have them", st.Name, m.ID)
		}
		if !st.AllConsumers && !f.noConsumers {
			note("backup %s may lack consumers: those start as new", m.ID)
		}
		plan, err := f.planStream(st, acks, note)
		if err != nil {
			return nil, fmt.Errorf("%w: a consumer of stream %s: %w", backup.ErrVersion, st.Name, err)
		}
		if f.as != "" && slices.ContainsFunc(st.Consumers(), func(name string) bool { return plan.names[name] }) {
			note("the consumers of stream %s keep their names, "+
				"so `consumer rm` and `consumer seek` need --stream to spare the original; "+
				"--no-consumers restores only the records", f.as)
		}
		plans = append(plans, plan)
	}
	return plans, nil
}

// planStream returns the plan for a stream. If acks is not nil, the consumers get the progress that they have there.
func (f *restoreFlags) planStream(st, acks *backup.Stream, note func(string, ...any)) (consumerPlan, error) {
	plan := consumerPlan{partitions: make([][]*saved.Consumer, len(st.Partitions)), names: make(map[string]bool)}
	if f.noConsumers {
		return plan, nil
	}
	plan.complete = st.AllConsumers
	for n, p := range st.Partitions {
		for _, one := range p.Consumers {
			c, err := saved.Decode(one.Data)
			if err == nil && acks != nil {
				err = rewind(c, acks, n, p.Start)
			}
			if err == nil && f.as != "" {
				err = c.Rename(renaming(st, f.as))
			}
			if errors.Is(err, saved.ErrPushes) {
				note("consumer %s is left out: %v", c.Name, err)
				plan.complete = false
				continue
			} else if err != nil {
				return plan, err
			}
			if st.Consumed { // acks have removed these records, so they are not lost
				c.Done = slices.Insert(c.Done, 0, consumers.Range{End: p.Start})
			}
			plan.partitions[n] = append(plan.partitions[n], c)
			plan.names[c.Name] = true
		}
	}
	return plan, nil
}

// rewind gives a consumer its progress in a partition of an earlier backup. If it has none, it begins at start.
func rewind(c *saved.Consumer, earlier *backup.Stream, partition int, start uint64) error {
	progress := saved.Progress{Floor: start}
	if partition < len(earlier.Partitions) {
		all := earlier.Partitions[partition].Consumers
		if i := slices.IndexFunc(all, func(old backup.Consumer) bool { return old.Name == c.Name }); i >= 0 {
			old, err := saved.Decode(all[i].Data)
			if err != nil {
				return err
			}
			if old.Config.Kind == c.Config.Kind {
				progress = old.Progress
			}
		}
	}
	c.Rewind(progress)
	return nil
}

// restoreConsumers creates the consumers of the plan in a stream whose records are restored. It first removes the
// consumers that an interrupted restore has left there.
func (t *restoreTarget) restoreConsumers(
	ctx context.Context, into *adminv1.Stream, plan consumerPlan, parallel int, note func(string, ...any),
) error {
	restoring, ctx := errgroup.WithContext(ctx)
	restoring.SetLimit(parallel)
	for n, all := range plan.partitions {
		restoring.Go(func() error {
			request := &adminv1.RestoreConsumerRequest{Id: into.Id, Partition: uint32(n)}
			var got *adminv1.RestoreConsumerResponse
			send := func(ctx context.Context, conn *grpc.ClientConn) (err error) {
				got, err = adminv1.NewBackupServiceClient(conn).RestoreConsumer(ctx, request)
				return err
			}
			if t.resumed[into.Name] { // the interrupted command may have used another backup
				request.Change = &adminv1.RestoreConsumerRequest_RemoveAll{RemoveAll: true}
				if err := t.withRetry(ctx, send); err != nil {
					return consumerNotRestored("the consumers of stream "+into.Name+" were not restored", err)
				}
			}
			for _, c := range all {
				for _, piece := range c.Pieces() {
					request.Change = &adminv1.RestoreConsumerRequest_Consumer{Consumer: piece}
					if err := t.withRetry(ctx, send); err != nil {
						return consumerNotRestored("consumer "+c.Name+" of stream "+into.Name+" was not restored", err)
					}
				}
				if got.StartsOver {
					note("consumer %s starts at the first record of stream %s, "+
						"because its kind or filters have changed since the backup; "+
						"`tidewire consumer seek` moves it", c.Name, into.Name)
				}
				if got.Halted != "" {
					note("consumer %s pushes nothing until its application creates or updates it with "+
						"valid credentials: %s", c.Name, got.Halted)
				}
			}
			return nil
		})
	}
	return restoring.Wait()
}

// consumerNotRestored wraps an error of restoreConsumers with advice for the user.
func consumerNotRestored(what string, err error) error {
	if errors.Is(err, context.Canceled) {
		return err
	}
	err = cli.AdminProblem(explain.StreamRequest, what, err)
	if p, ok := errors.AsType[*problem.Error](err); ok {
		p.Todo = "fix that and run the same command again: it continues. With --no-consumers, it restores only the records"
	}
	return err
}
