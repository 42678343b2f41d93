package records

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"reflect"
	"strings"
	"time"

	"github.com/spf13/cobra"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/config"
	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

const pubLong = `Publish DATA as one record. Without DATA, each line of standard input becomes a record.
With --whole, all of standard input becomes one record.

A record counts as published when a majority of its replicas have fsynced it. The command
sends lines in order, as it reads them. Lines that arrive while a batch is in flight form
the next batch. A record has every byte of its line, except the newline. If the input begins
with a byte-order mark, the command stores the text in UTF-8, without the mark.

By default, a record can have up to 1 MiB, including its subject, key, headers and about 50
more bytes. "tidewire stream edit --max-record-bytes" raises that limit to at most 16 MiB.
Publishing stops at the first oversized line; earlier lines are stored. If it stops early
for another reason, the command says which lines are stored. If you press Ctrl-C while the
command waits for input, it stores all complete lines and ends. At the rate limit of a stream,
lines wait as long as it takes, unless you give --timeout.

Two flags read JSON Lines. Both skip blank lines, and stop at an invalid one:
  --events     each line is a JSON event, and becomes the value of a record
  --from-json  each line describes a record, as "tidewire sub --json" prints it or like
               {"subject":"orders.new","key":7,"id":"a1","headers":{"via":"web"},"value":{"n":2}}
               SUBJECT, --key, --ttl and --delay override the lines, and --header adds a header

The key chooses the partition, or the subject if there is no key. --partition names one
instead. --spread sends records without a key to all partitions, so they have no order.

With --delay, work queues deliver the records after that time. Other readers get them at once.

With --id, the lines are an import: run the same command again with the whole input, at any
time, and it stores only the missing lines. The input may have grown, and you may correct a
refused line. Another input with the same id is an error. Line number N also has the id ID-N,
unless it has its own with --from-json.

With DATA or --whole, --id is a plain id. A partition skips a record with the same subject and id
only for the stream's --id-window, by default two minutes, and only among its last 262,144 ids.`

const pubExample = `  tidewire pub orders.new '{"id": 7}'
  tidewire pub orders.new '{"id": 7}' --key customer-9 --header trace=4bf92f
  journalctl -f -o json | tidewire pub logs.host1 -
  tidewire pub clicks.web --events < clicks.jsonl
  tidewire pub pictures.cat --whole < cat.png
  tidewire pub logs.host1 - --compress < access.log
  tidewire pub payments.new "$payment" --id payment-815
  tidewire pub orders.old --id orders-2026 < orders-2026.txt
  tidewire pub mails.remind anna --delay 10m
  tidewire sub 'orders.>' --no-follow --json | tidewire pub --from-json --server 10.0.0.7`

// pub has the flags and the state of `tidewire pub`.
type pub struct {
	*cli.Connection
	key              string
	partition        partitionFlag
	spread           bool
	headers          []string
	batchRecords     int
	batchBytes       cli.ByteCount
	inFlight         cli.ByteCount
	compress         bool
	whole            bool
	fromJSON         bool
	events           bool
	view             *cli.View
	quiet            bool
	id               string
	ttl              cli.Age
	delay            delay
	expectedOffset   uint64
	expectsOffset    bool // --expect-offset was given
	waitsIfThrottled bool // --timeout was not given, so lines wait as long as a rate limit takes

	subject string // SUBJECT, or the subject of the line that was refused
	warned  bool   // warnOfLine has printed its warning
}

// PubCommand returns `tidewire pub`.
func PubCommand(a *cli.App) *cobra.Command {
	v := &pub{}
	c := &cobra.Command{
		Use:     "pub SUBJECT [DATA | -]",
		Short:   "Publish a record, or a record for each line of standard input",
		Long:    pubLong,
		Example: pubExample,
		Args:    cobra.MaximumNArgs(2),
		RunE:    func(c *cobra.Command, args []string) error { return v.run(c, args) },
	}
	v.Connection = a.Connection(c)
	f := c.Flags()
	f.StringVar(&v.key, "key", "", "`KEY` of the records: those of one key stay in one partition, in order")
	f.Var(&v.partition, "partition", "publish to partition `N`, counted from 0, whatever the key is")
	f.BoolVar(&v.spread, "spread", false, "spread records without a key over all partitions; they then have no order")
	f.StringArrayVar(&v.headers, "header", nil, "`NAME=VALUE` beside each record; repeatable")
	f.IntVar(&v.batchRecords, "batch-records", 0, "most records in a batch, 1 to 65535 (default 65535)")
	f.Var(&v.batchBytes, "batch-bytes", "most bytes in a batch, up to 1MiB (default 256KiB)")
	f.Var(&v.inFlight, "in-flight", "most bytes without an ack; beyond that, reading waits (default 4MiB)")
	f.StringVar(&v.id, "id", "", "`ID` of the record or of the lines, so that a repeat stores nothing twice")
	f.Var(&v.ttl, "ttl", "nobody gets the records after that time, and the node removes them: 90s, 36h, 7d")
	f.Var(&v.delay, "delay", "work queues deliver the records after that time: 30s, 10m, 2d")
	f.Uint64Var(&v.expectedOffset, "expect-offset", 0, "publish only if the record gets the offset `N` in its partition")
	f.BoolVar(&v.whole, "whole", false, "publish standard input as one record, to the byte")
	f.BoolVar(&v.fromJSON, "from-json", false, "publish the records that sub --json printed; SUBJECT may be left out")
	f.BoolVar(&v.events, "events", false, "publish JSON Lines of plain events: each line is the value of a record")
	f.BoolVar(&v.compress, "compress", false, "compress batches with zstd; they stay so on disk and on the way to readers")
	a.ProgressFlags(c)
	v.CompleteSubjects(c, true)
	v.view = a.View(c, oneAck{})
	v.view.OfMany = reflect.TypeFor[pubSummary]()
	f.BoolVar(&v.quiet, "quiet", false, "print nothing but errors")
	return c
}

// run publishes DATA or all of the input as one record, or each input line as a record.
func (v *pub) run(c *cobra.Command, args []string) error {
	dashAfterSubject := len(args) == 2 && args[1] == "-"
	dashAlone := v.fromJSON && len(args) == 1 && args[0] == "-"
	dash := dashAfterSubject || dashAlone
	fromInput := len(args) < 2 || dash
	if err := v.checkArgs(c, args, fromInput, dash); err != nil {
		return cli.Usage(c, err)
	}
	if dash {
		args = args[:len(args)-1]
	}
	if len(args) > 0 {
		v.subject = args[0]
		if err := wire.ValidSubject(v.subject); err != nil {
			return cli.Usage(c, err)
		}
		if v.fromJSON && v.shouldHintAtFile(v.subject) {
			fmt.Fprintf(v.App.Err, "%s is the subject of all records; to publish the file of that name: "+
				"tidewire pub --from-json < %[1]s\n", prose.QuoteArg(v.subject))
		}
	}
	v.expectsOffset = c.Flags().Changed("expect-offset")
	v.waitsIfThrottled = !c.Flags().Changed("timeout")
	m, err := v.messageFromFlags(c)
	if err != nil {
		return cli.Usage(c, err)
	}
	opts, err := v.options(c)
	if err != nil {
		return cli.Usage(c, err)
	}
	ctx, stop := cli.Interruptible(c.Context())
	defer stop()
	cl, err := v.Connect(ctx, opts...)
	if err != nil {
		return err
	}
	defer cl.Close()
	if fromInput && !v.whole {
		return v.publishLines(ctx, cl, m)
	}
	if v.whole {
		m.Value, err = v.readInput(ctx, wire.MaxRecord)
		if errors.Is(err, context.Canceled) {
			return &problem.Error{
				ID:   explain.NotStored,
				What: "interrupted before the input ended: nothing was stored",
				Todo: "publish it again",
				Code: problem.ExitInterrupted,
			}
		}
		if err != nil {
			return &problem.Error{
				ID:   explain.InputFailed,
				What: "the record was not stored",
				Err:  err,
				Todo: "see why the input ended, and publish it again",
			}
		}
	} else {
		m.Value = []byte(args[1])
		v.hintAtFile(args[1])
	}
	if len(m.Value) > wire.MaxRecord {
		return &problem.Error{
			ID:   explain.Wire(uint16(wire.CodeTooLarge)),
			What: "the record was not stored",
			Err:  fmt.Errorf("it is %w", errTooLong),
			Todo: splitAdvice,
		}
	}
	return v.publishOne(ctx, cl, m)
}

// checkArgs refuses arguments and flags that do not go together. fromInput says that the records come from standard
// input, and dash that the user has asked for that with the argument "-".
func (v *pub) checkArgs(c *cobra.Command, args []string, fromInput, dash bool) error {
	switch {
	case len(args) == 0 && !v.fromJSON:
		return fmt.Errorf("an argument is missing: it is called as %s; without SUBJECT, "+
			"--from-json publishes what `tidewire sub --json` printed", c.UseLine())
	case len(args) == 1 && args[0] == "-" && !v.fromJSON:
		return errors.New("SUBJECT is missing before -")
	case v.events && (v.whole || v.fromJSON || !fromInput):
		return errors.New("--events excludes DATA, --whole and --from-json: it reads lines, " +
			"as in --events < FILE")
	case v.partition.stream != "":
		return errors.New("the subject chooses the stream, so give --partition only a number")
	case v.spread && (v.key != "" || c.Flags().Changed("partition") || c.Flags().Changed("expect-offset")):
		return errors.New("--spread excludes --key, --partition and --expect-offset, " +
			"which apply to one partition")
	case v.whole && v.fromJSON:
		return errors.New("--whole and --from-json exclude each other")
	case c.Flags().Changed("expect-offset") && fromInput && !v.whole:
		return errors.New("--expect-offset is for one record: give DATA, or --whole")
	case v.whole && !fromInput:
		return errors.New("DATA and --whole exclude each other: --whole reads standard input, " +
			"as in --whole < FILE")
	case v.fromJSON && !fromInput:
		return errors.New("DATA and --from-json exclude each other: --from-json reads standard input")
	case fromInput && !dash && v.App.Typed:
		return errors.New("there is nothing to publish: give DATA, or pipe lines in (- reads the terminal)")
	}
	return nil
}

// messageFromFlags returns a message without a value, with the fields that the command line sets for every record.
func (v *pub) messageFromFlags(c *cobra.Command) (client.Message, error) {
	m := client.Message{
		Subject: v.subject,
		Key:     []byte(v.key),
		ID:      v.id,
		TTL:     time.Duration(v.ttl),
		Delay:   time.Duration(v.delay.Age),
	}
	if v.spread {
		m.Placement = client.Spread()
	} else if c.Flags().Changed("partition") {
		m.Placement = client.ToPartition(v.partition.number)
	}
	for _, h := range v.headers {
		name, value, ok := strings.Cut(h, "=")
		if !ok || name == "" {
			return m, fmt.Errorf("--header %q is not NAME=VALUE", h)
		}
		m.Headers = append(m.Headers, client.Header{Name: name, Value: []byte(value)})
	}
	return m, nil
}

// readInput reads all of the input, up to one byte more than limit. It returns when ctx ends, even if the read
// blocks.
func (v *pub) readInput(ctx context.Context, limit int) ([]byte, error) {
	type input struct {
		bytes []byte
		err   error
	}
	read := make(chan input, 1)
	go func() {
		b, err := io.ReadAll(io.LimitReader(v.App.In, int64(limit)+1))
		read <- input{b, err}
	}()
	select {
	case in := <-read:
		return in.bytes, in.err
	case <-ctx.Done():
		return nil, context.Canceled
	}
}

// shouldHintAtFile reports whether an argument is the name of a file, and the user wants notes.
func (v *pub) shouldHintAtFile(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.Mode().IsRegular() && !v.quiet
}

// hintAtFile tells a user who gave a file's name as DATA how to publish that file.
func (v *pub) hintAtFile(data string) {
	name := strings.TrimPrefix(data, "@")
	if v.shouldHintAtFile(name) {
		fmt.Fprintf(v.App.Err, "the record is the text %q; the file of that name: tidewire pub %s --whole < %s\n",
			data, prose.QuoteArg(v.subject), prose.QuoteArg(name))
	}
}

// options returns the options of the client for the flags about batching.
func (v *pub) options(c *cobra.Command) ([]client.Option, error) {
	inFlight := 4 << 20
	if c.Flags().Changed("in-flight") {
		if v.inFlight < 1 || v.inFlight > 1<<30 {
			return nil, fmt.Errorf("--in-flight %d is not 1 to 1GiB", v.inFlight)
		}
		inFlight = int(v.inFlight)
	}
	// The command flushes before Close, or has given up, so Close need not wait.
	opts := []client.Option{client.WithMaxInFlight(inFlight), client.WithCloseTimeout(time.Millisecond)}
	if c.Flags().Changed("batch-records") {
		if v.batchRecords < 1 || v.batchRecords > 65535 {
			return nil, fmt.Errorf("--batch-records %d is not 1 to 65535", v.batchRecords)
		}
		opts = append(opts, client.WithMaxBatchRecords(v.batchRecords))
	}
	if c.Flags().Changed("batch-bytes") {
		if v.batchBytes < 1<<10 || v.batchBytes > 1<<20 {
			return nil, fmt.Errorf("--batch-bytes %d is not 1KiB to 1MiB", v.batchBytes)
		}
		opts = append(opts, client.WithMaxBatchBytes(int(v.batchBytes)))
	}
	if v.compress {
		opts = append(opts, client.WithCompression())
	}
	return opts, nil
}

// oneAck is the result of publishing a single record, as --json prints it.
type oneAck struct {
	Stream    string  `json:"stream" doc:"where it is stored"`
	Partition uint32  `json:"partition" doc:"where it is stored"`
	Offset    uint64  `json:"offset" doc:"where it is stored"`
	Epoch     uint64  `json:"epoch" doc:"of the leader"`
	Quorum    int     `json:"quorum" doc:"it is fsynced on so many replicas"`
	Voters    int     `json:"voters" doc:"of so many"`
	Took      float64 `json:"took_us" doc:"until the ack, in microseconds"`
	Duplicate bool    `json:"duplicate,omitempty" doc:"a record with the same id was stored there before, and this one was not stored"`
}

// publishOne publishes one record.
func (v *pub) publishOne(ctx context.Context, cl *client.Client, m client.Message) error {
	ack, took, err := v.publish(ctx, cl, m)
	if err != nil {
		return v.publishProblem(ctx, err)
	}
	if v.quiet {
		return nil
	}
	result := oneAck{
		Stream:    ack.Stream,
		Partition: ack.Partition,
		Offset:    ack.Offset,
		Epoch:     ack.Epoch,
		Quorum:    ack.Quorum,
		Voters:    ack.Voters,
		Took:      float64(took) / 1e3,
		Duplicate: ack.Duplicate,
	}
	return v.view.Print(result, func() {
		stored := "stored"
		if ack.Duplicate {
			stored = "was stored before"
		}
		fmt.Fprintf(v.App.Out, stored+" in %s, partition %d, offset %d; %s, acknowledged after %s\n",
			ack.Stream, ack.Partition, ack.Offset, cli.RestsOn(ack.Quorum, ack.Voters), prose.Span(took))
	})
}

// publish publishes one record, and waits for its ack until the timeout. After a timeout it closes the client,
// because only then does the client say whether the record may be stored. It is not stored if every attempt was
// refused, or none was made.
func (v *pub) publish(
	ctx context.Context, cl *client.Client, m client.Message,
) (ack client.Ack, took time.Duration, err error) {
	v.Timeout = link.AllowRecord(len(m.Value), v.Timeout)
	ctx, cancel := v.Request(ctx)
	defer cancel()
	began := time.Now()
	if v.expectsOffset {
		ack, err = cl.PublishAt(ctx, m, v.expectedOffset)
		if err != nil && ctx.Err() != nil {
			err = v.unacknowledged(ctx, err)
		}
		return ack, time.Since(began), err
	}
	// The callback sets the results. It has run when Flush succeeds, or else when Close returns.
	setResults := func(a client.Ack, e error) {
		ack = a
		took = time.Since(began)
		err = e
	}
	if err := cl.PublishAsync(ctx, m, setResults); err != nil {
		return ack, 0, err
	}
	_ = cl.Flush(ctx) // the callback gets a more precise error
	if ctx.Err() != nil {
		_ = cl.Close()
	}
	if errors.Is(err, client.ErrClosed) {
		err = v.unacknowledged(ctx, err)
	}
	return ack, took, err
}

// unacknowledged returns the error for a record that had no ack when ctx ended. err is what the client says of it.
func (v *pub) unacknowledged(ctx context.Context, err error) error {
	late := noAck(v.Timeout)
	if !errors.Is(err, client.ErrUnknownOutcome) {
		return late
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		if why := v.Slowed(); why != nil {
			late = fmt.Errorf("%w: %w", late, why)
		}
	}
	return &client.Error{Code: wire.CodeUnknownOutcome, Err: late}
}

// publishAdvice tells the user what to do about an error of publishing.
func (v *pub) publishAdvice(err error) string {
	badStreamName := errors.Is(err, client.ErrBadName) && wire.ValidSubject(v.subject) == nil // see explainBadName
	noStream := errors.Is(err, client.ErrUnknownStream) || badStreamName
	if v.subject != "" && noStream {
		return fmt.Sprintf("create a stream for it with `tidewire stream create NAME --subject %s`, "+
			"or see `tidewire stream ls`; a node run with --dev creates them itself", prose.QuoteArg(v.subject))
	}
	return cli.Advice(err)
}

// explainBadName rewords the error of a node with --dev that cannot name a new stream after the subject's first
// token.
func (v *pub) explainBadName(err error) error {
	if errors.Is(err, client.ErrBadName) && wire.ValidSubject(v.subject) == nil {
		first, _, _ := strings.Cut(v.subject, ".")
		return fmt.Errorf("no stream captures it, and %q, its first token, can name none: "+
			"allowed are 1 to 128 of A-Z a-z 0-9 _ - and dot", first)
	}
	return err
}

// publishProblem converts the error of publishing one record to one for the user.
func (v *pub) publishProblem(ctx context.Context, err error) error {
	what := "the record was not stored"
	unknown := errors.Is(err, client.ErrUnknownOutcome)
	if unknown {
		what = "the record may or may not be stored"
	} else {
		err = v.Blamed(err)
	}
	if ctx.Err() != nil {
		p := &problem.Error{
			ID:   explain.NotStored,
			What: "interrupted: " + what,
			Todo: "publish it again",
			Code: problem.ExitInterrupted,
		}
		if unknown {
			p.ID = explain.Wire(uint16(wire.CodeUnknownOutcome))
			p.Todo = ""
		}
		return p
	}
	err = v.WithTrouble(err)
	return &problem.Error{ID: explain.NotStored, What: what, Err: v.explainBadName(err), Todo: v.publishAdvice(err)}
}

const splitAdvice = "split it, or store it elsewhere and publish a reference"

// errTooLong says that an input exceeds the highest limit. For all shorter ones, the limit of the stream decides.
var errTooLong = fmt.Errorf("longer than %s bytes, which no stream takes", prose.Count(wire.MaxRecord))

// delay is a flag's duration that may be 0, so that a script can compute it.
type delay struct{ cli.Age }

func (d *delay) Set(s string) error {
	parsed, err := config.ParseDuration(s)
	if err == nil && parsed < 0 {
		err = fmt.Errorf("%q is below 0", s)
	}
	d.Age = cli.Age(parsed)
	return err
}
