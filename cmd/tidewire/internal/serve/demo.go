package serve

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/bench"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/localcluster"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

const demoLong = `Show that Tidewire keeps acknowledged records when a node is killed. The demo starts a node,
publishes each line of a text, kills the node with SIGKILL and starts it again on the same
directory. Then another process reads all records and compares them with the text.

With --nodes 3, the demo runs three nodes and kills the leader while it publishes. It shows
how long no record was acknowledged, and reads the records from every node.

The text is every text file in this directory that git tracks, or every text file if there is
no git repository. Without any, it is Tidewire's own help. The demo repeats the text until it
has published a million records or five seconds have passed. With --file, it publishes that
file once.`

const (
	demoRecords = 1_000_000
	demoTime    = 5 * time.Second
	demoLimit   = 10 * time.Minute // for the entire demo; only a large --file comes near it
)

// demo is one run of the demonstration.
type demo struct {
	app   *cli.App
	file  string
	keep  bool
	count int // of nodes

	self  string // this binary
	dir   string // temporary
	text  *demoText
	node  *localcluster.Child   // if there is one
	nodes *localcluster.Cluster // if there are several
	kept  bool                  // the nodes keep running, and dir is not removed

	cancel    context.CancelFunc // ends the demo
	outputErr error              // why stdout could not be written
}

// DemoCommand returns `tidewire demo`.
func DemoCommand(a *cli.App) *cobra.Command {
	d := &demo{app: a}
	c := &cobra.Command{
		Use:     "demo",
		Short:   "Publish, kill -9, start again, read back and compare",
		Long:    demoLong,
		Example: "  tidewire demo\n  tidewire demo --file /usr/share/dict/words\n  tidewire demo --keep\n  tidewire demo --nodes 3",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if d.count != 1 && (d.count < 3 || d.count > maxDevNodes) {
				return cli.Usage(c, fmt.Errorf("--nodes %d is neither 1 nor 3 to %d: a cluster of two cannot lose a node",
					d.count, maxDevNodes))
			}
			// The demo always stops the node and removes its files, so a second signal does not end it early.
			ctx, stop := signal.NotifyContext(c.Context(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT)
			defer stop()
			// With SIGPIPE caught, a write to a closed stdout returns an error, which printf handles. The signal itself
			// must not end the demo, because a write to the killed node raises it too.
			brokenPipe := make(chan os.Signal, 1)
			signal.Notify(brokenPipe, syscall.SIGPIPE)
			defer signal.Stop(brokenPipe)
			ctx, d.cancel = context.WithCancel(ctx)
			defer d.cancel()
			ctx, cancel := context.WithTimeout(ctx, demoLimit)
			defer cancel()
			return d.run(ctx)
		},
	}
	c.Flags().StringVar(&d.file, "file", "", "publish the lines of `FILE`, once")
	c.Flags().IntVar(&d.count, "nodes", 1, "number of nodes to run; with several, the demo kills the leader")
	c.Flags().BoolVar(&d.keep, "keep", false, "leave the node running at the end")
	c.AddCommand(demoCheckCommand(a))
	return c
}

func (d *demo) run(ctx context.Context) (err error) {
	d.self, err = os.Executable()
	if err != nil {
		return &problem.Error{ID: explain.DemoFailed, What: "cannot find the path of this binary", Err: err}
	}
	d.dir, err = os.MkdirTemp("", "tidewire-demo-*")
	if err != nil {
		return &problem.Error{ID: explain.NoTemporary, What: "there is no temporary directory", Err: err}
	}
	defer func() { err = errors.Join(err, d.clean()) }()
	d.text, err = collectText(d.file, filepath.Join(d.dir, "text"))
	if err != nil {
		return &problem.Error{
			ID:   explain.DemoFailed,
			What: "there is no text to publish",
			Err:  err,
			Todo: "name a text file with --file",
		}
	}
	// The demo's nodes have no TLS, so child processes must not use credentials.
	for _, name := range []string{"TIDEWIRE_CERTS", "TIDEWIRE_TOKEN", "TIDEWIRE_CA"} {
		if err := os.Unsetenv(name); err != nil {
			return err
		}
	}
	d.printf("Tidewire demo: %s\n", d.text)
	steps := []func(context.Context) error{d.start, d.publish, d.kill, d.restart, d.compare}
	if d.count > 1 {
		steps = (&clusterDemo{demo: d}).steps()
	}
	for _, step := range steps {
		err := step(ctx)
		if ctx.Err() != nil && !errors.Is(ctx.Err(), context.DeadlineExceeded) {
			return &problem.Error{
				ID:   explain.DemoInterrupted,
				What: "the demo was interrupted",
				Err:  d.outputErr,
				Todo: "nothing: its node is stopped and its files are removed",
			}
		}
		if err != nil {
			return d.failed(err)
		}
	}
	d.printf("\nEvery acknowledged record is there.\n")
	if d.keep {
		d.leaveRunning()
	}
	if d.outputErr != nil {
		return &problem.Error{ID: explain.OutputFailed, What: "the output could not be written", Err: d.outputErr}
	}
	return nil
}

// printf prints a step of the demo. If the output fails, it ends the demo.
func (d *demo) printf(format string, args ...any) {
	if _, err := fmt.Fprintf(d.app.Out, format, args...); err != nil && d.outputErr == nil {
		d.outputErr = err
		d.cancel()
	}
}

func (d *demo) start(ctx context.Context) error {
	d.printf("\n1. Start a node on an empty directory.\n")
	return d.launch(ctx, "127.0.0.1:0")
}

func (d *demo) launch(ctx context.Context, listen string) error {
	data := filepath.Join(d.dir, "data")
	d.printf("   $ tidewire server --dev --data %s --listen %s\n", prose.QuoteArg(data), prose.QuoteArg(listen))
	began := time.Now()
	var err error
	d.node, err = localcluster.StartChild(ctx, localcluster.ChildConfig{
		Self:     d.self,
		Args:     []string{"server", "--dev", "--data", data, "--listen", listen},
		Log:      filepath.Join(d.dir, "node.log"),
		Outlives: d.keep,
	})
	if err != nil {
		return &problem.Error{ID: explain.DemoFailed, What: "the node did not start", Err: err}
	}
	d.printf("   ready at %s after %s; process %d\n", d.node.Address, prose.Span(time.Since(began)), d.node.PID())
	return nil
}

// publish pipes the text to `tidewire pub`, possibly several times, and checks that every line was acknowledged.
func (d *demo) publish(ctx context.Context) error {
	d.printf("\n2. Publish every line as a record.\n   $ cat text | tidewire pub demo -\n")
	cmd := d.command(ctx, "pub", "demo", "-", "--json", "--server", d.node.Address)
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	var out, stderr tail
	cmd.Stdout, cmd.Stderr = &out, &stderr
	if err := cmd.Start(); err != nil {
		return err
	}
	feedErr := d.text.feed(stdin, d.file == "")
	feedErr = errors.Join(feedErr, stdin.Close())
	if err := cmd.Wait(); err != nil {
		return &problem.Error{ID: explain.DemoFailed, What: "publishing failed", Err: fmt.Errorf("%w\n%s", err, stderr)}
	}
	if feedErr != nil {
		return &problem.Error{ID: explain.DemoFailed, What: "publishing failed", Err: feedErr}
	}
	var s struct { // of pub --json
		Records, Bytes uint64
		Quorum, Voters int
		Took           time.Duration `json:"took_ns"`
		PerSecond      float64       `json:"records_per_s"`
		Latency        bench.Latency `json:"ack_latency"`
	}
	if err := json.Unmarshal([]byte(out.String()), &s); err != nil {
		return &problem.Error{ID: explain.DemoFailed, What: "the summary of pub does not decode", Err: err}
	}
	if want := d.text.records(); s.Records != want {
		return &problem.Error{
			ID:   explain.DemoFailed,
			What: "not every line was acknowledged",
			Err:  fmt.Errorf("%s of %s", prose.Count(s.Records), prose.Count(want)),
		}
	}
	d.printf("   %s (%s, %s) in %s: %s, %s/s\n", prose.Plural(s.Records, "record"), passesText(d.text.passes),
		prose.Size(s.Bytes), prose.Span(s.Took), prose.Rate(s.PerSecond),
		prose.Size(uint64(float64(s.Bytes)/max(s.Took.Seconds(), 1e-9))))
	d.printf("   ack p50 %s, p99 %s; every ack rests on: %s\n",
		prose.Span(s.Latency.P50), prose.Span(s.Latency.P99), cli.RestsOn(s.Quorum, s.Voters))
	return nil
}

func passesText(n uint64) string {
	if n == 1 {
		return "the text once"
	}
	return "the text " + prose.Count(n) + " times over"
}

func (d *demo) kill(context.Context) error {
	d.printf("\n3. Kill the node: no warning, no clean stop.\n   $ kill -9 %d\n", d.node.PID())
	return d.node.Kill()
}

func (d *demo) restart(ctx context.Context) error {
	d.printf("\n4. Start it again on the same directory.\n")
	return d.launch(ctx, d.node.Address)
}

// compare reads everything back in a process of its own.
func (d *demo) compare(ctx context.Context) error {
	d.printf("\n5. Read everything back, in another process, and compare.\n")
	said, err := d.check(ctx, d.node.Address)
	if err == nil {
		d.printf("   %s", said)
	}
	return err
}

// check compares what the node at address has with the text, and returns what it found.
func (d *demo) check(ctx context.Context, address string) (string, error) {
	cmd := d.command(ctx, "demo", "check", d.text.path, "--passes", fmt.Sprint(d.text.passes), "--server", address)
	var out, stderr tail
	cmd.Stdout, cmd.Stderr = &out, &stderr
	if err := cmd.Run(); err != nil {
		return "", &problem.Error{
			ID:   explain.DemoFailed,
			What: "what came back from " + address + " is not what was acknowledged",
			Err:  fmt.Errorf("%w\n%s", err, stderr),
		}
	}
	return out.String(), nil
}

func (d *demo) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, d.self, args...)
	cmd.WaitDelay = time.Second
	return cmd
}

// failed prints the end of each node log, kills the nodes, and keeps their data for examination. It returns the error
// for the user.
func (d *demo) failed(err error) error {
	logs, _ := filepath.Glob(filepath.Join(d.dir, "*.log")) // fails only for a bad pattern
	for _, log := range logs {
		fmt.Fprintf(d.app.Err, "\n%s ends so:\n%s\n", log, lastLines(log, 20))
	}
	d.kept = true
	p := &problem.Error{ID: explain.DemoFailed, What: "the demo failed", Err: err}
	if inner, ok := errors.AsType[*problem.Error](err); ok {
		p = inner
	}
	p.Todo = "this should not happen; data and logs are kept in " + d.dir + ": `tidewire log verify` looks at the data of a node"
	if d.node != nil {
		_ = d.node.Kill()
	}
	if d.nodes != nil {
		_ = d.nodes.Kill()
	}
	return p
}

// leaveRunning lets the node keep running after the demo, and prints how to use and stop it.
func (d *demo) leaveRunning() {
	if d.nodes != nil {
		d.leaveNodes()
		return
	}
	d.printf(`
The node is still running at %[1]s, process %[2]d. Try:

  %[4]s stream show demo --server %[1]s
  %[4]s sub demo --from last --server %[1]s
  %[4]s pub orders.new 'hello' --server %[1]s
  %[4]s bench pub --duration 3s --server %[1]s
  %[4]s --help

Stop it with:            kill %[2]d
Then its data can go:    rm -r %[3]s
`, prose.QuoteArg(d.node.Address), d.node.PID(), prose.QuoteArg(d.dir), prose.QuoteArg(d.app.Self))
	d.kept = d.outputErr == nil // without the output, the user would not know how to stop the node
}

// clean stops the node and removes everything.
func (d *demo) clean() error {
	if d.kept {
		return nil
	}
	var err error
	if d.node != nil {
		err = d.node.Stop()
	}
	if d.nodes != nil {
		err = d.nodes.Stop()
	}
	if err != nil {
		err = &problem.Error{ID: explain.DemoFailed, What: "a node did not stop as it should", Err: err}
	}
	return errors.Join(err, os.RemoveAll(d.dir))
}

// tail keeps the last tailBytes of a child process's output.
type tail struct{ b []byte }

const tailBytes = 64 << 10

func (t *tail) Write(p []byte) (int, error) {
	t.b = append(t.b, p...)
	t.b = t.b[max(0, len(t.b)-tailBytes):]
	return len(p), nil
}

func (t tail) String() string { return string(t.b) }

// lastLines is the end of a file.
func lastLines(path string, n int) string {
	b, err := os.ReadFile(path)
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimRight(string(b), "\n"), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}
