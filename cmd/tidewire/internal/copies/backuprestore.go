package copies

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/backup"
	"github.com/tidewire/tidewire/internal/backup/saved"
	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/internal/text/errorinfo"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// restoredJSON is the result of backup restore.
type restoredJSON struct {
	ID      string               `json:"id" doc:"name of the backup"`
	Streams []restoredStreamJSON `json:"streams" doc:"the restored streams"`
	Seconds float64              `json:"seconds" doc:"how long it took"`
	Notes   []string             `json:"notes,omitempty" doc:"what you should know, such as records that retention will delete"`
}

type restoredStreamJSON struct {
	Name    string `json:"name" doc:"name of the new stream"`
	From    string `json:"from" doc:"name of the stream in the backup"`
	Records uint64 `json:"records" doc:"number of records that this command has restored"`

	Consumers int `json:"consumers" doc:"number of restored consumers"`
}

// restoreFlags are the flags of `tidewire backup restore`.
type restoreFlags struct {
	stream, as, until     string
	keepAll, access       bool
	noConsumers, keepAcks bool
	parallel              int
	replicas              int
	untilTime             time.Time // the parsed --until; set by check
}

// backupRestoreCommand returns `tidewire backup restore`.
func backupRestoreCommand(a *cli.App) *cobra.Command {
	var f restoreFlags
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "restore REPOSITORY [BACKUP]",
		Short: "Restore streams from a backup, by default the newest",
		Long: `Restore streams from a backup into a running cluster. Offsets, times, keys, headers and order
are those of the backup, so offsets that applications have saved stay valid. Consumers, also
those of Kafka and NATS clients, continue where they were when the backup began.

With --until, they get the acks of the last backup before that time, or none: a job that was
acked later must run again, because its results are left out. --keep-acks keeps such acks.

A stream is never restored into one that exists. With --as, it gets another name beside the
old one, and the subjects of its records change with it: a record of orders.new is in
orders-yesterday.new.

Producers and consumers wait until all streams are restored. If the command is
interrupted, run it again: it continues. Or complete one stream with --stream, or remove it
with tidewire stream rm.

Records that were erased from the cluster after the backup are back after a restore.`,
		Example: "  tidewire backup restore /var/backups/tidewire\n" +
			"  tidewire backup restore /var/backups/tidewire --stream orders --as orders-yesterday\n" +
			"  tidewire backup restore /var/backups/tidewire --stream orders --until 2026-12-24T10:00:00Z",
		Args: cobra.RangeArgs(1, 2),
		RunE: func(c *cobra.Command, args []string) error {
			if err := f.check(a); err != nil {
				return cli.Usage(c, err)
			}
			out, err := restore(cn, c, args[0], backupArg(args), &f)
			if err != nil {
				return backupProblem("the restore is incomplete", err)
			}
			return v.Print(out, func() {
				for _, st := range out.Streams {
					name := "stream " + st.Name
					if st.From != st.Name {
						name += " (" + st.From + " in the backup)"
					}
					fmt.Fprintf(a.Out, "restored %s: %s\n",
						name, prose.Plural(st.Records, "record")+withConsumers(st.Consumers))
				}
				fmt.Fprintf(a.Out, "backup %s is restored; took %s\n",
					out.ID, prose.Span(time.Duration(out.Seconds*float64(time.Second))))
			})
		},
	}
	cn = a.Connection(c)
	c.Flags().StringVar(&f.stream, "stream", "", "restore only the stream with this `NAME`")
	c.Flags().StringVar(&f.as, "as", "", "give the restored stream this `NAME`; needs --stream")
	c.Flags().StringVar(&f.until, "until", "", "leave out records that the broker received at this `TIME` or later")
	c.Flags().BoolVar(&f.keepAll, "keep-all", false,
		"have the restored streams keep all records, whatever the backup says about retention")
	c.Flags().BoolVar(&f.noConsumers, "no-consumers",
		false, "restore only the records; existing consumers start at the first one")
	c.Flags().BoolVar(&f.keepAcks, "keep-acks", false, "with --until, keep the later acks of the restored records")
	c.Flags().BoolVar(&f.access, "access", false, "also restore the ACLs, quotas and revocations that the cluster lacks")
	c.Flags().IntVar(&f.replicas, "replicas", 0, "keep each restored stream on `N` nodes; default: as in the backup")
	c.Flags().IntVar(&f.parallel, "parallel", 4, "restore `N` partitions at a time; each needs about 100 MB of memory")
	a.ProgressFlags(c)
	v = a.View(c, restoredJSON{})
	return c
}

// check validates the flags, and parses --until.
func (f *restoreFlags) check(a *cli.App) error {
	switch {
	case f.as != "" && f.stream == "":
		return errors.New("--as needs --stream: only one stream can get another name at a time")
	case f.parallel < 1 || f.parallel > 64:
		return errors.New("--parallel must be 1 to 64")
	case f.replicas < 0 || f.replicas > 255:
		return fmt.Errorf("--replicas %d is not 1 to 255", f.replicas)
	case f.keepAcks && (f.until == "" || f.noConsumers):
		return errors.New("--keep-acks needs --until, and does not go with --no-consumers")
	case f.until == "":
		return nil
	}
	at, err := cli.ParseFrom(f.until, time.Now())
	if err != nil || at.Word != "" { // a word, such as "first", is a position and no time
		return fmt.Errorf("--until %q is not a time: write 2026-12-24T10:00:00Z, or how long ago (2h)", f.until)
	}
	if !at.Local.IsZero() && a.Terminal {
		fmt.Fprintf(a.Err, "until %s, in this machine's time zone; for UTC, end the time with Z\n",
			at.Local.Format(time.RFC3339))
	}
	f.untilTime = at.Since
	return nil
}

// restore restores the backup id from the repository at address. For each stream, it creates the stream closed to
// clients, and restores its records and consumers. Then it opens all streams, and with --access restores the access
// settings.
func restore(cn *cli.Connection, c *cobra.Command, address, id string, f *restoreFlags) (out restoredJSON, err error) {
	a := cn.App
	began := time.Now()
	ctx, stop := cli.Interruptible(c.Context())
	defer stop()
	store, err := openStore(c, address)
	if err != nil {
		return out, err
	}
	m, err := loadBackup(ctx, store, id)
	if err != nil {
		return out, err
	}
	streams := m.Streams
	if f.stream != "" {
		st := m.Stream(f.stream)
		if st == nil {
			return out, &problem.Error{
				ID:   explain.UnknownBackup,
				What: "nothing was restored",
				Err:  fmt.Errorf("backup %s has no stream %s", m.ID, f.stream),
				Todo: "`tidewire backup show` lists the streams of a backup",
			}
		}
		streams = []backup.Stream{*st}
	}
	noteText := noter(a, &out.Notes)
	note := func(format string, args ...any) { noteText(fmt.Sprintf(format, args...)) }
	if f.untilTime.After(m.Began) {
		note("backup %s ends at %s, before --until", m.ID, m.Began.Format(time.RFC3339))
	}
	cl, err := cn.Connect(ctx)
	if err != nil {
		return out, err
	}
	defer cl.Close()
	out.ID = m.ID
	t := &restoreTarget{cn: cn, client: cl}
	defer t.close()
	if err := t.checkNamesAvailable(ctx, streams, f.as); err != nil {
		return out, err
	}
	plans, err := f.planConsumers(ctx, store, m, streams, note)
	if err != nil {
		return out, err
	}
	noteLosses(streams, noteText)
	var progress backup.Progress
	total := int64(0)
	for i := range streams {
		total += int64(streams[i].Records())
	}
	bar := a.Progress("restoring", total, func() (int64, string) {
		return progress.Done.Load(), prose.Count(progress.Done.Load()) + " of " + prose.Plural(total, "record")
	})
	defer bar.Stop()
	sealed := make(map[string]bool) // the streams to seal at the end
	for i := range streams {
		st := &streams[i]
		restored, err := t.create(ctx, m, st, f, plans[i].complete, note)
		if err != nil {
			return out, err
		}
		sealed[restored.Name] = restored.Sealed
		// Tell the cluster that the repository has a copy of the stream, so that an erasure can name it.
		addCopies(ctx, cn, "backup", store.String(), noteText, restored.Id)
		r := backup.Restoration{
			Manifest: m,
			Stream:   st,
			Target:   t,
			ID:       restored.Id,
			Name:     restored.Name,
			Until:    f.untilTime,
			Parallel: f.parallel,
			Progress: &progress,
		}
		if f.as != "" {
			renamed := renaming(st, f.as)
			r.Rename = func(s []byte) string { return renamed.Subject(string(s)) }
			// The restored stream is a second copy of the records of its original, if both are in one cluster.
			if m.Cluster == cn.Cluster && restored.Id != st.ID {
				addCopies(ctx, cn, "restored stream", f.as, noteText, st.ID)
			}
		}
		records, err := r.Restore(ctx, store)
		if err == nil {
			err = t.restoreLosses(ctx, restored, st)
		}
		if err != nil {
			return out, t.incompleteError(restored.Name, err, len(streams) > 1)
		}
		if err := t.restoreConsumers(ctx, restored, plans[i], f.parallel, note); err != nil {
			return out, err
		}
		out.Streams = append(out.Streams, restoredStreamJSON{
			Name:      restored.Name,
			From:      st.Name,
			Records:   records,
			Consumers: len(plans[i].names),
		})
	}
	// The streams open only when all are complete, because an open stream would keep the same command from continuing.
	// For the same reason, Ctrl-C does not end this loop.
	for _, st := range out.Streams {
		if err := t.finish(context.WithoutCancel(ctx), st.Name, sealed[st.Name]); err != nil {
			return out, t.incompleteError(st.Name, err, len(streams) > 1)
		}
	}
	// The ACLs come last, so that no client gets its permissions with a revoked certificate, or without its quota.
	if f.access {
		if err := addRevocations(ctx, cn, m.Revocations, note); err != nil {
			return out, err
		}
		if err := addQuotas(ctx, cn, m.Quotas, note); err != nil {
			return out, err
		}
		if err := addRules(ctx, cn, m.Rules); err != nil {
			return out, err
		}
	}
	out.Seconds = time.Since(began).Seconds()
	return out, nil
}

// addRules restores the ACLs of a backup.
func addRules(ctx context.Context, cn *cli.Connection, rules []backup.Rule) error {
	for _, r := range rules {
		err := cn.Access(ctx, "the streams are restored, but not all ACLs",
			func(ctx context.Context, s adminv1.AccessServiceClient) error {
				_, err := s.AddRule(ctx, &adminv1.AddRuleRequest{
					Rule: &adminv1.Rule{Effect: r.Effect, Who: r.Who, Rights: r.Rights, Subject: r.Subject, Role: r.Role},
				})
				return err
			})
		if err != nil {
			return err
		}
	}
	return nil
}

// restoreTarget is the cluster that gets the records, as a backup.Target. It keeps one connection to the admin API,
// and moves to another node if that fails.
type restoreTarget struct {
	cn      *cli.Connection
	client  *client.Client
	resumed map[string]bool // the streams that an interrupted restore has created; set by checkNamesAvailable

	mu         sync.Mutex
	addresses  []string // of the admin API, tried in turn
	advertised []string // the addresses that the nodes advertise; used once all of addresses have failed
	conn       *grpc.ClientConn
	current    int      // conn leads to addresses[current%len(addresses)]
	replaced   sync.Map // earlier connections that are not closed yet
}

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

const (
	// restoreRetryTime is how long the cluster may refuse records before the command gives up.
	restoreRetryTime = time.Minute
	restoreTimeout   = 30 * time.Second
)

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

// withRetry calls ask, and repeats it after transient errors for up to restoreRetryTime. It moves to another node
// if one is unavailable or times out.
func (t *restoreTarget) withRetry(ctx context.Context, ask func(context.Context, *grpc.ClientConn) error) error {
	began := time.Now()
	for attempt := 0; ; attempt++ {
		conn, err := t.connection(ctx)
		if err != nil {
			return err
		}
		asked := time.Now()
		err = ask(ctx, conn)
		// On a slow link, the request may have been in transit all that time, so the retry time starts again.
		if status.Code(err) == codes.Unavailable && time.Since(asked) > silentNode {
			began = time.Now()
		}
		if err != nil && ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err == nil || !mayRepeat(err) || time.Since(began) > restoreRetryTime {
			return err
		}
		if c := status.Code(err); c == codes.Unavailable || c == codes.DeadlineExceeded {
			t.switchNode(conn)
		}
		backoff.Sleep(ctx, min(time.Duration(attempt+1)*50*time.Millisecond, time.Second))
	}
}

// mayRepeat reports whether the same request may succeed later.
func mayRepeat(err error) bool {
	st, _ := status.FromError(err)
	return st.Code() == codes.Unavailable || st.Code() == codes.DeadlineExceeded || errorinfo.Decode(err).Transient()
}

// connection returns the connection to the admin API of one of the nodes.
func (t *restoreTarget) connection(ctx context.Context) (_ *grpc.ClientConn, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.addresses) == 0 {
		for _, address := range t.cn.Candidates() {
			asking, cancel := context.WithTimeout(ctx, t.cn.Timeout/4) // the node may be silent
			if other := t.cn.Proof.AdminAddress(asking, address); other != "" {
				address = other
			}
			cancel()
			t.addresses = append(t.addresses, address)
		}
		// Learn the addresses of the other nodes. If that fails, the addresses that the user gave must suffice.
		_ = t.cn.AskAdmin(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
			got, err := adminv1.NewClusterServiceClient(conn).GetCluster(ctx, &adminv1.GetClusterRequest{})
			for _, n := range got.GetCluster().GetNodes() {
				t.advertised = cli.Union(t.advertised, cli.AddressesOf(n))
			}
			return err
		})
	}
	if t.conn == nil {
		// All addresses have failed: continue with those that the nodes advertise.
		if t.current > 0 && t.current%len(t.addresses) == 0 {
			t.current = len(t.addresses)
			t.addresses = cli.Union(t.addresses, t.cn.Answering(ctx, t.advertised))
		}
		address := t.addresses[t.current%len(t.addresses)]
		t.conn, err = t.cn.Proof.DialAdmin(address, copyOptions(address, t.cn.Cluster, max(t.cn.Timeout, restoreTimeout))...)
	}
	return t.conn, err
}

// switchNode makes the next request go to another node, unless conn was replaced already.
func (t *restoreTarget) switchNode(conn *grpc.ClientConn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.conn == conn {
		t.conn = nil
		t.current++
		t.replaced.Store(conn, nil)
		time.AfterFunc(restoreTimeout, func() { // other partitions may be using it
			t.replaced.Delete(conn)
			_ = conn.Close()
		})
	}
}

func (t *restoreTarget) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.conn != nil {
		_ = t.conn.Close()
	}
	for conn := range t.replaced.Range {
		_ = conn.(*grpc.ClientConn).Close()
	}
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
