package serve

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/localcluster"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/config"
	"github.com/tidewire/tidewire/internal/config/cgroup"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

const serverLong = `Run a node until SIGTERM or SIGINT.

When the node accepts clients, it prints the line "ready ADDRESS" to standard output, and
nothing else. Its log goes to standard error.

The first signal drains the node: it tells its clients to leave, answers their requests in
flight for at most timeouts.drain (10 s), and closes its logs. A second signal stops the node
at once. No acknowledged record is lost in either case.

A setting comes from a flag, else from a TIDEWIRE_* variable, else from the file that --config
or TIDEWIRE_CONFIG names. On SIGHUP the node reads the file again and applies the settings that
can change while it runs. If anything in the file is wrong, it changes nothing.
docs/reference/configuration.md lists all settings, and "tidewire config" checks a file.

With certificates, the node serves only TLS, and every client has to prove who it is. The node
takes them from the directory that --certs names, or from the directory certs of its data.
"tidewire cert" makes certificates. A new node that joins a cluster gets its own with a token,
which "tidewire token create --node" makes. Without certificates, everybody who reaches the node
may do everything, so it listens only on a loopback address, unless --insecure allows another.
A node that ran with certificates does not start without them, unless --insecure allows that.

Exit codes:
  0   the node stopped normally
  1   an error: the address is in use, the network failed, or a second signal arrived
  2   wrong usage: flags are wrong, or no data directory is named
  74  a write or sync failed: all acknowledged records are on disk, and the node acknowledges no more
  75  the node refused the data directory: it is in use, belongs to something else, has another
      version, is corrupt, unreadable or read-only, or is not a directory
  76  the disk is full despite the reserved space: free some space, then start the node again
  77  the file system became read-only while the node ran
  78  the configuration is wrong, or needs more memory than there is
  79  the data directory was removed, replaced or unmounted while the node ran
  80  the node has left its cluster: tidewire cluster remove`

const serverExample = `  tidewire server --data /var/lib/tidewire
  tidewire server --data ./node1 --listen 127.0.0.1:0 --log-format json
  tidewire server --data ./node2 --join a.example.org --token join.token
  tidewire server --config /etc/tidewire/tidewire.yaml`

// server runs a node for the commands server and dev.
type server struct {
	app      *cli.App
	file     string            // --config
	token    string            // --token, a file
	defaults map[string]string // defaults of the command that differ from the general ones
	fixed    []config.Given    // settings that the command gives in addition to its flags
	attended bool              // a user watches the node: without a file to reload, SIGHUP stops it
	listen   string            // from the loaded configuration
	data     string            // from the loaded configuration
	nats     string            // from the loaded configuration
	kafka    bool              // the nodes of dev serve Kafka clients
	console  bool              // the loaded configuration has not turned the console off
	certs    string            // the directory of certificates; empty without TLS; only dev sets it
}

// ServerCommand returns `tidewire server`.
func ServerCommand(a *cli.App) *cobra.Command {
	v := &server{app: a}
	c := &cobra.Command{
		Use:     "server",
		Short:   "Run a node",
		Long:    serverLong,
		Example: serverExample,
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			return v.run(c, func(n *broker.Node) { fmt.Fprintf(a.Out, "ready %s\n", n.Addr()) })
		},
	}
	v.flags(c)
	return c
}

func (v *server) flags(c *cobra.Command, except ...string) {
	c.Flags().StringVar(&v.file, "config", "", "`FILE` of settings (default: TIDEWIRE_CONFIG, or none)")
	c.Flags().StringVar(&v.token, "token", "", "`FILE` with a token, with which a new node joins a cluster with TLS")
	settingFlags(v.app, c, v.defaults, except...)
}

// load reads the configuration from the file, the environment and the flags, and notes some of its values in v.
func (v *server) load(c *cobra.Command) (config.Options, *config.Loaded, error) {
	o := configOptions(v.app, c, v.file)
	if strings.HasPrefix(v.token, "tw_") {
		return o, nil, cli.Usage(c, errors.New(
			"--token takes a file, because other users of this machine can read arguments: write the token to a file, or set TIDEWIRE_TOKEN"))
	}
	if v.token != "" {
		o.Flags = append(o.Flags, config.Given{Key: "token", Value: v.token, Origin: "--token"})
	}
	o.Flags = append(o.Flags, v.fixed...)
	if v.defaults != nil {
		o.Defaults = v.defaults
	}
	loaded, err := config.Load(o)
	if err != nil {
		return o, nil, wrongConfig(c, err)
	}
	v.listen = loaded.Address
	v.data = loaded.DataDir
	v.nats = loaded.NATSAddress
	v.console = loaded.ConsoleMode != broker.ConsoleOff
	return o, loaded, nil
}

// run starts a node, calls ready when the node accepts clients, and stops the node at a signal.
func (v *server) run(c *cobra.Command, ready func(*broker.Node)) error {
	options, cfg, err := v.load(c)
	if err != nil {
		return err
	}
	log, level, err := logger(v.app, cfg.LogLevel, cfg.LogFormat)
	if err != nil {
		return cli.Usage(c, err)
	}
	defer func() { _ = log.Sync() }()
	for _, w := range cfg.Warnings {
		log.Warn("the node ignores a variable", zap.String("variable", w.Where), zap.String("why", w.What))
	}
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(signals)
	hangups := make(chan os.Signal, 1)
	if v.attended && options.File == "" {
		signal.Notify(signals, syscall.SIGHUP)
	} else {
		signal.Notify(hangups, syscall.SIGHUP)
	}
	defer signal.Stop(hangups)
	cfg.Logger = log
	cfg.Commit = v.app.Commit
	cfg.OwnsProcess = true
	cfg.Fatal = func(err error) { // the node has logged err
		_ = log.Sync()
		// The node cannot read its catalog.
		if cli.NodeExitCode(err) == problem.ExitDataDir && broker.ErrorID(err) != explain.ClusterRefused {
			v.app.Exit(v.app.Report(v.notStarted(err)))
		}
		v.app.Exit(cli.NodeExitCode(err))
	}
	stopFollowingCPULimit := keepThreads(v.app.Getenv, cgroup.Own, runtime.GOMAXPROCS)
	defer stopFollowingCPULimit()
	source := config.NewSource(options, cfg, level, log.Named("config"))
	cfg.Config.Config.Settings = source.Admin()
	n, err := v.start(c.Context(), cfg.Config.Config, signals, log)
	if n == nil {
		return err
	}
	source.Bind(n)
	ready(n)
	tell := &supervisor{address: v.app.Getenv("NOTIFY_SOCKET"), log: log}
	tell.send("READY=1")
	running, stopped := context.WithCancel(c.Context())
	var reloader sync.WaitGroup
	reloader.Go(func() {
		for {
			select {
			case <-hangups:
				tell.reloading()
				_, _ = source.Reload(running) // Reload logs its result
				tell.send("READY=1")
			case <-running.Done():
				return
			}
		}
	})
	defer reloader.Wait()
	defer stopped()
	return v.wait(n, signals, log, tell)
}

// start starts the node. At a signal it cancels the start, waits until everything has stopped, and returns neither a
// node nor an error. At a second signal it returns an error at once.
func (v *server) start(
	ctx context.Context, cfg broker.Config, signals <-chan os.Signal, log *zap.Logger,
) (*broker.Node, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		node *broker.Node
		err  error
	}
	started := make(chan result, 1)
	go func() {
		n, err := broker.Start(ctx, cfg)
		started <- result{n, err}
	}()
	var began time.Time // when the first signal arrived
	for {
		select {
		case r := <-started:
			switch {
			case r.err != nil && (began.IsZero() || !errors.Is(r.err, context.Canceled)):
				return nil, v.notStarted(r.err)
			case began.IsZero():
				return r.node, nil
			case r.node != nil:
				return nil, stoppedBadly(r.node.Stop(context.Background()))
			}
			return nil, nil
		case s := <-signals:
			switch {
			case began.IsZero():
				began = time.Now()
				log.Info("stopping before the node is ready; the same signal again stops at once",
					zap.Stringer("signal", s))
				cancel()
			case time.Since(began) >= localcluster.SameSignal:
				return nil, v.stoppedAtOnce(log)
			}
		}
	}
}

func (v *server) stoppedAtOnce(log *zap.Logger) error {
	_ = log.Sync()
	return &problem.Error{ID: explain.StoppedAtOnce, What: "a second signal stopped the node at once"}
}

func stoppedBadly(err error) error {
	if err == nil {
		return nil
	}
	return &problem.Error{ID: explain.StoppedBadly, What: "the node did not stop normally", Err: err}
}

// wait drains the node at the first signal, and returns at once at the second.
func (v *server) wait(n *broker.Node, signals <-chan os.Signal, log *zap.Logger, tell *supervisor) error {
	var began time.Time
	select {
	case s := <-signals:
		began = time.Now()
		tell.send("STOPPING=1")
		log.Info("draining; the same signal again stops at once", zap.Stringer("signal", s))
	case <-n.Failed():
		return &problem.Error{
			ID:   broker.ErrorID(n.Err()),
			What: "the node failed and cannot continue",
			Err:  n.Err(),
			Code: cli.NodeExitCode(n.Err()),
		}
	}
	stopped := make(chan error, 1)
	go func() { stopped <- n.Stop(context.Background()) }()
	for {
		select {
		case err := <-stopped:
			return stoppedBadly(err)
		case <-signals:
			if time.Since(began) < localcluster.SameSignal {
				continue
			}
		}
		return v.stoppedAtOnce(log)
	}
}

// notStarted turns an error of the node's start into a problem with advice.
func (v *server) notStarted(err error) error {
	p := &problem.Error{ID: broker.ErrorID(err), What: "the node did not start", Err: err, Code: cli.NodeExitCode(err)}
	if e, ok := errors.AsType[*fs.PathError](err); ok && e.Op == "mkdir" && errors.Is(err, fs.ErrNotExist) {
		// The parent directory exists, so this file system does not support new directories: /proc, say.
		p.ID = explain.DataDirNoDir
		p.Code = problem.ExitDataDir
		p.What = "the node cannot create the data directory " + v.data
		p.Todo = "name a directory on a disk: this file system does not allow new directories"
		return p
	}
	// Checked here, because os.Root has its own error for this.
	if info, statErr := os.Stat(v.data); statErr == nil && !info.IsDir() {
		p.ID = explain.DataDirNoDir
		p.Code = problem.ExitDataDir
		p.Todo = "name a directory: " + v.data + " is a file"
		return p
	}
	switch field, wrong := errors.AsType[*broker.FieldError](err); {
	case errors.Is(err, syscall.EADDRINUSE):
		p.What = "the node did not start: " + v.listen + " is in use"
		p.Err = errors.New("another process listens there, perhaps another node")
		_, port, _ := net.SplitHostPort(v.listen)
		if e, ok := errors.AsType[*net.OpError](err); ok && e.Addr != nil && !strings.HasSuffix(e.Addr.String(), ":"+port) {
			p.What = "the node did not start: " + e.Addr.String() + " is in use"
			p.Todo = "stop that process, or change the setting that has this port"
		}
	case errors.Is(err, creds.ErrUTF16):
		p.Todo = "convert the file with `iconv -f UTF-16 -t UTF-8`, and keep its name and permissions"
	case wrong && field.Insecure:
		p.Todo = "listen on 127.0.0.1, or allow it with --insecure"
	case p.Code == problem.ExitDataDir && p.ID != explain.ClusterRefused:
		p.Todo = v.refusedAdvice(err)
	}
	return p
}

// refusedAdvice says what to do if the node refused its data directory because of err.
func (v *server) refusedAdvice(err error) string {
	const replace = "In a cluster whose other nodes are intact, start the node with an empty directory and --replace with its number. " +
		"Do not put back older files there: that can lose acknowledged records. "
	verify := "`tidewire log verify " + prose.QuoteArg(v.data) + "` lists the corruption; copy the directory before you change anything. "
	switch {
	case errors.Is(err, broker.ErrDataDir) && broker.ErrorID(err) == explain.DataDirDamaged:
		return "follow that advice, if there is any. Otherwise " + verify + replace + "On a standalone node, put it back from a copy"
	case errors.Is(err, broker.ErrDataDir):
		return "follow that advice, or name another directory; `tidewire log verify " + prose.QuoteArg(v.data) + "` checks the directory of a stopped node"
	case errors.Is(err, syscall.ENOTDIR), errors.Is(err, fs.ErrExist):
		return "name a directory: " + v.data + " is a file, or is below a file"
	case errors.Is(err, syscall.EROFS):
		return "name a directory on a writable file system"
	case errors.Is(err, fs.ErrPermission):
		return "let this user write to " + v.data + ", or name another directory"
	case broker.ErrorID(err) == explain.DataDirUnread:
		return "check the disk (dmesg, SMART), then start the node again; the node has changed nothing"
	case errors.Is(err, storage.ErrVersion):
		return "run the version of Tidewire that wrote the directory; the node has changed nothing, and nothing is corrupt"
	case errors.Is(err, storage.ErrForeign):
		return "restore the right file: " + v.data + " contains a file of another node or partition"
	case errors.Is(err, raft.ErrStable), errors.Is(err, raft.ErrLogLost):
		return verify + replace + "On a standalone node, restore the entire directory from one copy: " +
			"its logs do not match its votes (stable.db, catalog.db)"
	}
	return verify + replace + "On a standalone node, restore from a copy, as `tidewire explain " + broker.ErrorID(err).String() + "` says"
}
