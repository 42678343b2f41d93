package copies

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/backup"
	"github.com/tidewire/tidewire/internal/backup/saved"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// checkNamesAvailable returns an error if the cluster has a stream with a name that the restore needs. A stream
// from an interrupted restore is no obstacle, and is noted in t.resumed.
func (t *restoreTarget) checkNamesAvailable(ctx context.Context, streams []backup.Stream, as string) error {
	var taken []string
	err := t.cn.Admin(ctx, "nothing was restored", func(ctx context.Context, s adminv1.StreamServiceClient) error {
		taken = nil
		t.resumed = make(map[string]bool)
		for i := range streams {
			name := streams[i].Name
			if as != "" {
				name = as
			}
			switch got, err := s.GetStream(ctx, &adminv1.GetStreamRequest{Name: name}); {
			case status.Code(err) == codes.NotFound:
			case err != nil:
				return err
			case !got.Stream.Restoring || got.Stream.Mirror != nil:
				taken = append(taken, name)
			default:
				t.resumed[name] = true
			}
		}
		return nil
	})
	if err != nil || len(taken) == 0 {
		return err
	}
	names := strings.Join(taken, ", ")
	if len(taken) > 5 {
		names = fmt.Sprintf("%s and %d more", strings.Join(taken[:4], ", "), len(taken)-4)
	}
	return &problem.Error{
		ID:   explain.RestoreOver,
		What: "nothing was restored",
		Err:  fmt.Errorf("the cluster has %s: %s", prose.Plural(len(taken), "stream")+" of the backup", names),
		Todo: fmt.Sprintf("restore it under another name, with --stream %s --as %[1]s-restored. "+
			"Or delete the stream first, with `tidewire stream rm %[1]s`", taken[0]),
	}
}

// withoutInterest changes interest retention to retention by limits in the settings of a NATS stream. A restored
// stream with interest retention would delete the records that its missing consumers still need.
func withoutInterest(settings string) (_ string, changed bool) {
	var fields map[string]json.RawMessage
	if json.Unmarshal([]byte(settings), &fields) != nil || string(fields["retention"]) != `"interest"` {
		return settings, false
	}
	fields["retention"] = json.RawMessage(`"limits"`)
	b, _ := json.Marshal(fields) // it was decoded from JSON
	return string(b), true
}

// create creates the stream for a restore, or checks the one that an interrupted restore has left. allConsumers says
// that the restore brings back all consumers of the stream. The stream is not sealed yet: in the result, Sealed says
// whether finish must seal it.
func (t *restoreTarget) create(
	ctx context.Context, m *backup.Manifest, st *backup.Stream, f *restoreFlags, allConsumers bool, note func(string, ...any),
) (*adminv1.Stream, error) {
	want := &adminv1.Stream{}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(st.Settings, want); err != nil {
		return nil, &problem.Error{ID: explain.DamagedBackup, What: "stream " + st.Name + " was not restored", Err: err}
	}
	sealed := want.Sealed
	// The stream stores from which backup it is filled, so that checkRestorable can refuse to resume with another one.
	want.RestoreLineage = m.Lineage(st) + " " + m.ID
	want.Partitions = uint32(len(st.Partitions))
	want.Restoring = true
	want.Sealed = false
	want.Mirror = nil
	if f.as != "" {
		want.Name = f.as
		want.Subjects = nil
		want.FormerSubjects = nil
		want.Id = 0
		for _, s := range st.Former {
			want.FormerSubjects = append(want.FormerSubjects, renaming(st, f.as).Subject(s))
		}
		for _, s := range st.Subjects {
			want.Subjects = append(want.Subjects, renaming(st, f.as).Subject(s))
		}
	}
	if f.replicas > 0 {
		want.Replicas = uint32(f.replicas)
	}
	if f.keepAll {
		want.Retention = nil
	}
	if settings, changed := withoutInterest(want.NatsSettings); changed && !allConsumers {
		want.NatsSettings = settings
		note("stream %s keeps its records by limits now, because it may lack consumers: create them, "+
			"and then update its retention to interest", want.Name)
	}
	var out *adminv1.Stream
	var mayLackNodes bool
	what := "stream " + want.Name + " was not restored"
	err := t.cn.Admin(ctx, what, func(ctx context.Context, s adminv1.StreamServiceClient) error {
		got, err := s.GetStream(ctx, &adminv1.GetStreamRequest{Name: want.Name})
		if err == nil {
			out = got.Stream
			return nil
		}
		made, err := s.CreateStream(ctx, &adminv1.CreateStreamRequest{Stream: want})
		// This cluster may have too few nodes for the replicas of the backup. Without --replicas, let it choose.
		if status.Code(err) == codes.FailedPrecondition && want.Replicas > 1 && f.replicas == 0 {
			asked := want.Replicas
			want.Replicas = 0
			made, err = s.CreateStream(ctx, &adminv1.CreateStreamRequest{Stream: want})
			if err == nil {
				note("stream %s had %d replicas, and has %d now: the cluster has fewer nodes",
					want.Name, asked, made.Stream.Replicas)
			}
			want.Replicas = asked
		}
		out = made.GetStream()
		if cli.HasCode(err, wire.CodeUnsupported) || cli.HasCode(err, wire.CodeNotLeader) {
			mayLackNodes = want.Replicas > 1
		}
		return err
	})
	if p, ok := errors.AsType[*problem.Error](err); ok && mayLackNodes {
		p.Todo = "check the nodes with `tidewire cluster status`. To restore onto a single node, give --replicas 1"
	}
	if err != nil {
		return nil, err
	}
	if err := checkRestorable(out, m, st, allConsumers, what); err != nil {
		return nil, err
	}
	warnOfExpiry(st, out, note)
	out.Sealed = sealed
	return out, nil
}

// checkRestorable returns an error unless the cluster's stream can take the records of st from backup m. It may be
// new, or be left from an interrupted restore. what begins the error's message.
func checkRestorable(stream *adminv1.Stream, m *backup.Manifest, st *backup.Stream, allConsumers bool, what string) error {
	if !stream.Restoring || stream.Mirror != nil || int(stream.Partitions) != len(st.Partitions) {
		return &problem.Error{ID: explain.RestoreOver, What: what, Err: errors.New("a stream of that name exists")}
	}
	lineage, id, known := strings.Cut(stream.RestoreLineage, " ")
	if known && lineage != m.Lineage(st) {
		return &problem.Error{
			ID:   explain.RestoreOver,
			What: what,
			Err: fmt.Errorf("an interrupted restore has filled it from backup %q, "+
				"whose records differ from those of %s", id, m.ID),
			Todo: "name that backup to resume, or remove the stream with `tidewire stream rm " + stream.Name + " --purge`",
		}
	}
	if _, interest := withoutInterest(stream.NatsSettings); interest && !allConsumers {
		return &problem.Error{
			ID:   explain.RestoreOver,
			What: what,
			Err: errors.New("an interrupted restore has created it with interest retention, " +
				"so it would lose its records without its consumers"),
			Todo: "remove it with `tidewire stream rm " + stream.Name + " --purge`, and run the same command again",
		}
	}
	return nil
}

// renaming returns how --as changes the name and the subjects of a stream.
func renaming(st *backup.Stream, as string) saved.Renaming {
	return saved.Renaming{From: st.Name, To: as, Subjects: slices.Concat(st.Subjects, st.Former)}
}

// warnOfExpiry tells the user how many records retention will delete as soon as the stream is restored.
func warnOfExpiry(st *backup.Stream, out *adminv1.Stream, note func(string, ...any)) {
	age := out.Retention.GetMaxAge().AsDuration()
	if age == 0 {
		return
	}
	old := uint64(0)
	for _, p := range st.Partitions {
		for _, c := range p.Chunks {
			if time.Since(time.UnixMilli(int64(c.LastTime))) > age {
				old += c.Records
			}
		}
	}
	if old > 0 {
		note("stream %s keeps its records for %s, so at least %s of the backup will be deleted soon: "+
			"with --keep-all, they stay", out.Name, prose.Duration(age), prose.Plural(old, "record"))
	}
}

// finish ends the restoration of a stream: clients can publish to it now, unless finish seals it.
func (t *restoreTarget) finish(ctx context.Context, name string, seal bool) error {
	mask := &fieldmaskpb.FieldMask{Paths: []string{"restoring"}}
	if seal {
		mask.Paths = append(mask.Paths, "sealed")
	}
	return t.cn.Admin(ctx, "stream "+name+" is restored, but still closed",
		func(ctx context.Context, s adminv1.StreamServiceClient) error {
			_, err := s.UpdateStream(ctx, &adminv1.UpdateStreamRequest{
				Stream:     &adminv1.Stream{Name: name, Sealed: seal},
				UpdateMask: mask,
			})
			return err
		})
}

// incompleteError wraps the error of a stream that was not restored completely, with advice for the user. several
// means that the command restores other streams too.
func (t *restoreTarget) incompleteError(name string, err error, several bool) error {
	p, ok := errors.AsType[*problem.Error](backupProblem("stream "+name+" was not restored completely", err))
	if !ok {
		return err
	}
	advice := "run the same command again: it continues. Or remove the incomplete stream with `tidewire stream rm " +
		prose.QuoteArg(name) + " --purge`"
	if errors.Is(err, backup.ErrDamaged) || errors.Is(err, backup.ErrOtherRecords) {
		advice = "remove the incomplete stream with `tidewire stream rm " + prose.QuoteArg(name) +
			" --purge`, and restore another backup"
	}
	if several {
		advice += ". To complete one of the other streams alone, add --stream NAME"
	}
	advised := *p
	advised.Todo = advice
	return &advised
}

// restoreLosses records the lost ranges of st as losses of the restored stream.
func (t *restoreTarget) restoreLosses(ctx context.Context, into *adminv1.Stream, st *backup.Stream) error {
	for number, p := range st.Partitions {
		for _, r := range p.Lost {
			request := &adminv1.RestoreRecordsRequest{
				Id:              into.Id,
				Partition:       uint32(number),
				LostStartOffset: r.First,
				LostEndOffset:   r.End,
			}
			err := t.withRetry(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
				_, err := adminv1.NewStreamServiceClient(conn).RestoreRecords(ctx, request)
				return err
			})
			if err != nil {
				return cli.AdminProblem(explain.StreamRequest,
					fmt.Sprintf("partition %d was not restored completely", number), err)
			}
		}
	}
	return nil
}
