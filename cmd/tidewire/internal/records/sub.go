package records

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/record/recordjson"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

const subLong = `Read the records whose subject matches FILTER, beginning with the oldest. Then wait for new
records, until Ctrl-C or --count. With --no-follow, the command ends after the records that
exist now. It then fails if no stream captures FILTER, or if there are fewer than --count.

In a filter, * stands for any one token of a subject, and > at the end for one or more. A
filter applies to all streams and partitions, including those that are created later. The
records of one partition come in order. If a stream is deleted meanwhile, the command says
so on stderr. If FILTER has no wildcards, the command then ends.

--from says where to begin:
  first       the oldest record kept (default)
  last        the newest record in each partition that matches
  next        what is published from now on
  4711        that offset (with several partitions, give --partition); also offset:4711
  10m         what was stored in the last ten minutes; 36h, 7d, 1h ago
  2026-01-02T15:04:05Z  what was stored since then; also 2026-01-02 15:04, 2026-01-02,
              yesterday, @1767366245. Without Z or +01:00 it is in this machine's time zone

--until says where to end, in the same forms, and is inclusive: --from 7 --until 7 prints the
record at offset 7. A time is when the cluster stored a record, and +10m means ten minutes
from now. The command waits for an offset or a time in the future, unless you give --no-follow.

--partition 3 reads one partition. If FILTER selects several streams, write orders/3.

--last 10 begins with the last ten records that match, from all partitions together, the
oldest first.

--as NAME joins a consumer group, and commits what it has printed. The next sub --as NAME
continues there, on any machine. Commands that run at the same time share the partitions.
--queue NAME shares the records of a work queue. Each record goes to one reader, which
acks it after printing it. With either flag, --from applies only to partitions in which the
consumer is new, and you can give several filters. If the consumer exists, give its filters, in
any order; tidewire consumer edit changes them. See tidewire consumer --help.

In a pipe, a record counts as printed when the other process has read it. A queue writes
the next job only then. If that process dies, the jobs that it has not read stay in the queue.

--exec COMMAND runs COMMAND with sh for each record, one at a time, and acks or commits the
record if it exits with 0. Otherwise a queue redelivers the job, and any other read ends.
So does a queue if sh cannot run COMMAND (exit code 126 or 127). --count counts successes.
COMMAND gets the value on stdin, or what --format or --json would print, and these variables:
  TIDEWIRE_RECORD_SUBJECT  TIDEWIRE_RECORD_KEY        TIDEWIRE_RECORD_TIME
  TIDEWIRE_RECORD_STREAM   TIDEWIRE_RECORD_PARTITION  TIDEWIRE_RECORD_OFFSET
  TIDEWIRE_RECORD_DELIVERIES, in a queue; 1 at the first attempt

Exit codes:
  0    the command has read all that you asked for, or you ended an endless read with Ctrl-C
  1    reading failed, or the stream or some records are missing; stderr says which
  2    wrong usage
  130  you pressed Ctrl-C before --count, --until or --no-follow was done

--format says what is printed of each record, as kcat does; default '%v\n':
` + formatHelp

const subExample = `  tidewire sub orders.new
  tidewire sub 'orders.>' --last 10
  tidewire sub 'orders.>' --from 10m
  tidewire sub 'orders.>' --no-follow --json > orders.json
  tidewire sub 'orders.>' --as billing
  tidewire sub orders.new 'refunds.>' --as audit
  tidewire sub 'jobs.>' --queue workers --count 1
  tidewire sub 'jobs.>' --queue workers --exec './resize "$TIDEWIRE_RECORD_KEY"'
  tidewire sub '>' --format '%t %s %o %v\n' --from next
  tidewire sub 'orders.>' --from 2h --until 1h
  tidewire sub '>' --partition orders/3 --from 4711 --until 4711 --json
  tidewire sub pictures.cat --last 1 --count 1 --format %v > cat.png`

// sub has the flags and the state of `tidewire sub`.
type sub struct {
	*cli.Connection
	from     string
	last     uint64
	count    uint64
	noFollow bool
	atLeader bool
	format   string
	view     *cli.View
	quiet    bool
	as       string // the name of a consumer group
	queue    string
	exec     string

	partition partitionFlag
	untilText string
	until     bound

	losses map[string]bool // the data losses printed so far; a node reports one again after a reconnect
}

// SubCommand returns `tidewire sub`.
func SubCommand(a *cli.App) *cobra.Command {
	v := &sub{losses: map[string]bool{}}
	c := &cobra.Command{
		Use:     "sub FILTER...",
		Short:   "Read records, and those that follow",
		Long:    subLong,
		Example: subExample,
		Args:    cobra.MinimumNArgs(1),
		RunE:    func(c *cobra.Command, args []string) error { return v.run(c, args) },
	}
	v.Connection = a.ReadingConnection(c)
	f := c.Flags()
	f.StringVar(&v.from, "from", "first", "`WHERE` to begin: first, last, next, an offset, a time or how long ago")
	f.StringVar(&v.untilText, "until", "", "`WHERE` to end, inclusive: an offset, a time, how long ago, or +10m from now")
	f.Var(&v.partition, "partition", "read only partition `N`; STREAM/N if the filter selects several streams")
	f.Uint64Var(&v.last, "last", 0, "begin with the last `N` records that match")
	f.Uint64Var(&v.count, "count", 0, "end after `N` records")
	f.BoolVar(&v.noFollow, "no-follow", false, "end with the newest record there is now, one partition after the other")
	f.BoolVar(&v.atLeader, "at-leader", false, "wait for new records at the leaders, which have them sooner than followers")
	f.StringVar(&v.format, "format", defaultFormat, "what to print of each record")
	f.StringVar(&v.as, "as", "", "read as a member of the consumer group `NAME`, and commit the offsets")
	f.StringVar(&v.queue, "queue", "", "share the records with all others that read the queue `NAME`")
	f.StringVar(&v.exec, "exec", "", "run `COMMAND` for each record, with the value on stdin, instead of printing it")
	a.ProgressFlags(c)
	v.CompleteSubjects(c, false)
	a.CompleteFlag(c, "from", cobra.FixedCompletions([]string{"first", "last", "next"}, cobra.ShellCompDirectiveNoFileComp))
	a.CompleteFlag(c, "until", cobra.NoFileCompletions)
	a.CompleteFlag(c, "partition", v.completePartitions)
	v.view = a.View(c, recordShown{}, cli.FormatText, cli.FormatWide, cli.FormatJSON)
	f.BoolVar(&v.quiet, "quiet", false, "say nothing on stderr but errors")
	return c
}

// run checks the flags, connects, and chooses how to read: as a member of a consumer, with fetches, or with a
// subscription.
func (v *sub) run(c *cobra.Command, filters []string) error {
	for _, filter := range filters {
		if err := wire.ValidFilter(filter); err != nil {
			return cli.Usage(c, err)
		}
	}
	filter := filters[0]
	shared := v.as != "" || v.queue != ""
	if len(filters) > 1 && !shared {
		return cli.Usage(c, errors.New("several filters need --as or --queue; otherwise give one, "+
			"in quotes if it has a wildcard"))
	}
	start, err := v.parseRange(c, time.Now())
	if err != nil {
		return cli.Usage(c, err)
	}
	write, err := v.chooseFormat(c)
	if err != nil {
		return cli.Usage(c, err)
	}
	if err := v.checkFlags(c); err != nil {
		return cli.Usage(c, err)
	}
	if !v.quiet {
		for _, filter := range filters {
			v.App.WarnOfComma(filter, "use a wildcard, or give each as an argument with --as or --queue")
		}
	}
	ctx, stop := cli.Interruptible(c.Context())
	defer stop()
	cl, err := v.Connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	v.noteZone(ctx)
	if shared {
		defer v.WatchLeaders(cl.Unreachable)()
		return v.readShared(ctx, cl, slices.Compact(slices.Sorted(slices.Values(filters))), start, write)
	}
	if v.noFollow || v.last > 0 || v.onePartition() {
		return v.readPresent(ctx, cl, filter, start, write)
	}
	return v.follow(ctx, cl, filter, start, nil, write)
}

// chooseFormat returns the function that appends a record to the output, as --format, --output and --exec say.
func (v *sub) chooseFormat(c *cobra.Command) (func([]byte, *client.Record) []byte, error) {
	if v.view.Wide() && !c.Flags().Changed("format") {
		v.format = wideFormat
	}
	if c.Flags().Changed("exec") && strings.TrimSpace(v.exec) == "" {
		return nil, errors.New("--exec needs a command: an empty one would ack every record")
	}
	if v.exec != "" && !c.Flags().Changed("format") && !v.view.Wide() {
		v.format = "%v"
	}
	line, err := parseFormat(v.format)
	if err != nil {
		return nil, err
	}
	write := line.append
	if !v.view.Is(cli.FormatText) && c.Flags().Changed("format") {
		return nil, errors.New("--format and --output exclude each other")
	}
	if v.view.Is(cli.FormatJSON) {
		write = recordjson.Append
	}
	return write, nil
}

// checkFlags refuses flags that do not go together. Call it after parseRange.
func (v *sub) checkFlags(c *cobra.Command) error {
	if c.Flags().Changed("count") && v.count == 0 {
		return errors.New("--count 0 would print nothing")
	}
	if c.Flags().Changed("last") {
		switch {
		case c.Flags().Changed("from"):
			return errors.New("--last and --from exclude each other")
		case v.last == 0:
			return errors.New("--last 0 begins with no record: give --from next")
		case v.last > math.MaxInt32:
			return fmt.Errorf("--last %d is above %d", v.last, math.MaxInt32)
		}
	}
	if err := v.checkShared(c); err != nil {
		return err
	}
	if v.noFollow && v.from == "next" {
		return errors.New("--no-follow would print nothing of what is published from now on")
	}
	if v.atLeader && v.onePartition() {
		return errors.New("--at-leader excludes --partition, and --until with an offset")
	}
	return nil
}

// follow prints the records in the sequence [before], which may be nil, and then those of a subscription.
func (v *sub) follow(
	ctx context.Context, cl *client.Client, filter string, start client.SubscribeOption,
	before iter.Seq2[client.Record, error], write func([]byte, *client.Record) []byte,
) error {
	defer v.WatchLeaders(cl.Unreachable)()
	s, err := v.subscribe(ctx, cl, filter, start)
	if _, isProblem := errors.AsType[*problem.Error](err); isProblem {
		return err
	}
	if err != nil {
		return &problem.Error{ID: explain.ReadingStopped, What: fmt.Sprintf("cannot read %s", filter), Err: err}
	}
	defer s.Close()
	return v.read(ctx, filter, concat(before, v.until.subscribed(ctx, s)), v.sink(write))
}

// concat yields the records of first, which may be nil, and then those of second.
func concat(first, second iter.Seq2[client.Record, error]) iter.Seq2[client.Record, error] {
	if first == nil {
		return second
	}
	return func(yield func(client.Record, error) bool) {
		for r, err := range first {
			if !yield(r, err) {
				return
			}
		}
		second(yield)
	}
}

// onePartition reports whether the flags limit the reading to one partition.
func (v *sub) onePartition() bool { return v.partition.text != "" || v.until.end > 0 }

func (v *sub) subscribe(
	ctx context.Context, cl *client.Client, filter string, start client.SubscribeOption,
) (*client.Subscription, error) {
	ctx, cancel := v.Request(ctx)
	defer cancel()
	if offset, err := strconv.ParseUint(v.from, 10, 64); err == nil {
		streams, err := v.servedStreams(ctx, cl, filter)
		if err == nil {
			err = checkOffset(streams, filter, offset)
		}
		if err != nil {
			return nil, err
		}
	}
	options := []client.SubscribeOption{start}
	if v.atLeader {
		options = append(options, client.AtLeader())
	}
	s, err := cl.Subscribe(ctx, filter, options...)
	if err == nil {
		v.noteIfNoStream(ctx, cl, filter)
	}
	return s, err
}

// noteIfNoStream tells the user if no stream captures the filter yet, since the filter may be misspelt.
func (v *sub) noteIfNoStream(ctx context.Context, cl *client.Client, filter string) {
	if v.quiet {
		return
	}
	streams, err := cl.Streams(ctx)
	if err == nil && !slices.ContainsFunc(streams, func(st client.Stream) bool { return captures(&st, filter) }) {
		fmt.Fprintf(v.App.Err, "no stream captures %s yet; waiting for one\n", filter)
	}
}

// checkOffset refuses an offset as the start if the streams have several partitions, or if it is beyond the end.
func checkOffset(streams []client.Stream, filter string, offset uint64) error {
	const elsewhere = "first, last, next, or a time (10m, 2026-01-02T15:04:05Z)"
	err := checkOnePartition(streams, fmt.Sprintf("cannot read %s from offset %s", filter, prose.Count(offset)),
		"--from "+elsewhere)
	if err != nil || len(streams) == 0 || len(streams[0].Partitions) == 0 {
		return err
	}
	st := &streams[0]
	p := st.Partitions[0]
	if p.Leader == 0 {
		return errNotServed(st, &p)
	}
	if offset > p.HighWatermark {
		return &problem.Error{
			ID:   explain.OffsetBeyond,
			What: fmt.Sprintf("cannot read %s from offset %s", filter, prose.Count(offset)),
			Err: fmt.Errorf("stream %s, partition %d has %s; the next record gets %s", st.Name, p.Number,
				cli.OffsetsText(storage.Offset(p.LogStart), storage.Offset(p.HighWatermark)), prose.Count(p.HighWatermark)),
			Todo: fmt.Sprintf("give --from %d to %d, or %s", p.LogStart, p.HighWatermark, elsewhere),
		}
	}
	return nil
}

// checkOnePartition refuses an offset if streams have several partitions. instead is what the user can give in its place.
func checkOnePartition(streams []client.Stream, what, instead string) error {
	partitions := 0
	for i := range streams {
		partitions += len(streams[i].Partitions)
	}
	if partitions <= 1 {
		return nil
	}
	return &problem.Error{
		ID:   explain.OffsetOfMany,
		What: what,
		Err:  fmt.Errorf("it selects %d partitions, and each has offsets of its own", partitions),
		Todo: "choose one with --partition, or give " + instead,
	}
}

// captures reports whether filter matches some subject of a stream that is not deleted.
func captures(st *client.Stream, filter string) bool {
	return !st.Deleted && slices.ContainsFunc(st.Subjects, func(s string) bool { return wire.Overlap(s, filter) })
}

// read passes records to out until there are enough or no more, or ctx ends. It closes out.
func (v *sub) read(ctx context.Context, filter string, all iter.Seq2[client.Record, error], out sink) error {
	began := time.Now()
	var records, bytes uint64
	var failed error
	hadErrors := false // reading has continued after an error, so the exit code is 1
	hasWildcards := wire.ValidSubject(filter) != nil
	var shownCount atomic.Uint64 // a copy of records for the progress bar
	showsRecords := v.App.Terminal && v.App.Width > 0
	if v.count > 0 && !showsRecords && v.exec == "" { // a command's output would break the bar
		bar := v.App.Progress("read", int64(v.count), func() (int64, string) {
			n := shownCount.Load()
			return int64(n), fmt.Sprintf("%s, %s",
				prose.Plural(n, "record"), prose.Rate(float64(n)/time.Since(began).Seconds()))
		})
		defer bar.Stop()
	}
	var lastRecoverable error // set while the last item is a recoverable error
	for r, err := range all {
		lastRecoverable = nil
		if err != nil {
			if v.reportIfRecoverable(err) {
				hadErrors = true
				lastRecoverable = err
				continue
			}
			if errors.Is(err, client.ErrUnknownStream) && hasWildcards {
				if !v.quiet {
					fmt.Fprintln(v.App.Err, cli.Reason(err)) // the message says that reading continues
				}
				continue
			}
			if ctx.Err() == nil {
				failed = stoppedError(err, filter)
			}
			break
		}
		r = v.shortened(r)
		failed = out.put(ctx, &r)
		if failed == errRedelivered { // the job has failed, and does not count
			failed = nil
			continue
		} else if failed != nil {
			break
		}
		bytes += uint64(len(r.Value))
		records++
		shownCount.Store(records)
		if records == v.count {
			break
		}
	}
	failed = cmp.Or(failed, out.close(ctx))
	cutShort := failed == errInterrupted
	if cutShort {
		failed = nil
	}
	if !v.quiet && (ctx.Err() != nil || v.App.Terminal) {
		took := time.Since(began)
		ofCount := ""
		if records < v.count {
			ofCount = " of " + prose.Count(v.count)
		}
		fmt.Fprintf(v.App.Err, "%s%s, %s in %s\n",
			prose.Plural(records, "record"), ofCount, prose.Size(bytes), prose.Span(took))
	}
	bounded := v.noFollow || v.until.given()
	unfinished := records < v.count || bounded || (cutShort && v.count > 0)
	switch {
	case failed != nil:
		return failed
	case lastRecoverable != nil && !bounded && ctx.Err() == nil: // the node has ended the subscription with it
		return stoppedError(lastRecoverable, filter)
	case hadErrors:
		return problem.Silent(problem.ExitError)
	case ctx.Err() != nil && unfinished:
		return problem.Silent(problem.ExitInterrupted)
	case bounded && records < v.count:
		return &problem.Error{
			ID: explain.TooFew,
			What: fmt.Sprintf("there are fewer records than asked for: %s of %s",
				prose.Count(records), prose.Count(v.count)),
		}
	case v.until.given() && records == 0 && !v.quiet:
		fmt.Fprintf(v.App.Err, "no record in this range matches %s; retention, compaction, "+
			"expiry and erasure leave offsets without a record\n", filter)
	}
	return nil
}

// shortened returns the part of a record that the command prints.
func (v *sub) shortened(r client.Record) client.Record {
	if v.App.Shorten == nil {
		return r
	}
	return v.App.Shorten(r)
}

// stoppedError explains why reading has ended. It rewords the error for a deleted stream, whose own message says
// that the subscription continues.
func stoppedError(err error, filter string) error {
	if errors.Is(err, client.ErrUnknownStream) {
		return &problem.Error{
			ID:   explain.Wire(uint16(wire.CodeUnknownStream)),
			What: "reading stopped",
			Err:  cli.Concerning(fmt.Errorf("the stream that captures %s was deleted", filter), wire.About{Subject: filter}),
		}
	}
	return &problem.Error{ID: explain.ReadingStopped, What: "reading stopped", Err: err}
}

// reportIfRecoverable reports whether reading can continue after err. If so, it tells the user what is missing or
// corrupt.
func (v *sub) reportIfRecoverable(err error) bool {
	e, ok := errors.AsType[*client.Error](err)
	switch {
	case !ok, errors.Is(err, client.ErrOtherRecords):
		return false
	case errors.Is(err, client.ErrDataLoss) && v.losses[e.Message]: // printed before
	case errors.Is(err, client.ErrOffsetRange), errors.Is(err, client.ErrDataLoss):
		if errors.Is(err, client.ErrDataLoss) {
			v.losses[e.Message] = true
		}
		fmt.Fprintf(v.App.Err, "%s %s; continuing at offset %s\n",
			v.App.Red("missing:"), cli.Reason(err), prose.Count(e.Value))
	case errors.Is(err, client.ErrChecksum):
		fmt.Fprintf(v.App.Err, "%s %s; asking for it again\n", v.App.Red("corrupted in transit:"), cli.Reason(err))
	default:
		return false
	}
	return true
}

// parseRange parses --from and --until, and replaces --from with the plain word or offset.
func (v *sub) parseRange(c *cobra.Command, now time.Time) (client.Start, error) {
	at, err := cli.ParseFrom(v.from, now)
	if err == nil {
		err = v.clarify("from", at)
	}
	if err == nil && c.Flags().Changed("until") {
		v.until, err = v.parseUntil(at, now)
	}
	v.from = at.Word
	v.noFollow = v.noFollow || v.until.over(now)
	return at.Start, err
}

// clarify deals with an ambiguous value of --from or --until. At a terminal, it refuses a number like 2026, which
// may be a year, and prints the time zone that it assumes. In a script, such a number is an offset.
func (v *sub) clarify(flag string, at cli.Place) error {
	switch {
	case at.Year && v.App.Width > 0:
		return fmt.Errorf("--%s %s may be an offset or a year: write offset:%[2]s or %[2]s-01-01", flag, at.Word)
	case !at.Local.IsZero() && v.App.Terminal && !v.quiet:
		fmt.Fprintf(v.App.Err, "reading %s %s, in this machine's time zone; for UTC, end the time with Z\n",
			flag, at.Local.Format(time.RFC3339))
	}
	return nil
}
