package serve

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/localcluster"
	"github.com/tidewire/tidewire/internal/config"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// maxDevNodes is how many nodes tidewire dev runs at most. At most five nodes of a cluster vote, and all share one machine.
const maxDevNodes = 9

// runNodes runs several nodes as child processes until a signal arrives.
func (v *server) runNodes(c *cobra.Command, nodes int, temp, secure bool) error {
	if nodes < 1 || nodes > maxDevNodes {
		return cli.Usage(c, fmt.Errorf("--nodes %d is not 1 to %d", nodes, maxDevNodes))
	}
	for _, flag := range []string{"join", "cluster-nodes", "advertise", "replace", "admin-listen", "nats-advertise",
		"advertise-external", "listen-external", "nats-advertise-external", "nats-listen-external"} {
		if c.Flags().Changed(flag) {
			return cli.Usage(c, fmt.Errorf("--%s applies to one node, but --nodes runs several: use tidewire server", flag))
		}
	}
	loaded, err := v.loadEarly(c, secure) // report mistakes once here, instead of once for each node
	if err != nil {
		return err
	}
	if _, err := os.Stat(filepath.Join(v.data, "node.json")); err == nil {
		return &problem.Error{
			ID:   explain.DataDirForeign,
			What: v.data + " is the data directory of one node",
			Code: problem.ExitDataDir,
			Todo: "name another directory for the cluster, such as ./tidewire-cluster; `tidewire dev " + prose.QuoteArg(v.data) + "` runs this node",
		}
	}
	if err := v.secureDev(c, secure); err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	var user *cli.Proof // nil without TLS
	if v.certs != "" {
		user, err = (cli.ProofSource{Certs: v.certs, Origin: "the nodes"}).Open()
		if err != nil {
			return err
		}
	}
	l, err := localcluster.New(self, v.data, v.listen, nodes, user.ClusterAt)
	if err != nil {
		return &problem.Error{ID: explain.NodesNotStarted, What: "the nodes were not started", Err: err}
	}
	for _, g := range config.Flags(c.Flags()) {
		if g.Key != "data" && g.Key != "listen" && g.Key != "certs" && g.Key != "kafka.enabled" && g.Key != "kafka.listen" {
			l.Flags = append(l.Flags, g.Origin+"="+g.Value)
		}
	}
	v.kafka = loaded.KafkaEnabled
	if v.kafka { // the first node gets the address, and names the others to its clients
		l.Flags = append(l.Flags, "--kafka-enabled", "--kafka-listen="+cmp.Or(loaded.KafkaAddress, "none"))
	}
	if v.certs != "" {
		l.Flags = append(l.Flags, "--certs="+v.certs)
	}
	return v.supervise(c.Context(), l, temp)
}

// supervise starts the nodes, reports each node that ends, and stops the nodes at a signal. A second signal kills them.
func (v *server) supervise(ctx context.Context, l *localcluster.Cluster, temp bool) error {
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer signal.Stop(signals)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-signals:
			cancel()
		case <-ctx.Done():
		}
	}()
	err := l.Start(ctx)
	if err == nil {
		v.welcomeNodes(l, temp)
		v.reportEnds(ctx, l)
	}
	stopErr, patient := l.StopUnless(signals)
	if !patient {
		return &problem.Error{ID: explain.StoppedAtOnce, What: "a second signal stopped the nodes at once"}
	}
	why := new(localcluster.NotStartedError)
	switch {
	case err != nil && ctx.Err() != nil: // a signal arrived before all nodes were ready
	case errors.As(err, &why) && why.Said != "":
		return &problem.Error{
			ID:   explain.NodesNotStarted,
			What: fmt.Sprintf("node %d did not start, so the other nodes were stopped", why.Node),
			Err:  errors.New(why.Said),
		}
	case err != nil:
		return &problem.Error{ID: explain.NodesNotStarted, What: "the nodes did not form a cluster", Err: err}
	}
	return stoppedBadly(stopErr)
}

// reportEnds prints a message for each node that ends. It returns when ctx ends or no node runs.
func (v *server) reportEnds(ctx context.Context, l *localcluster.Cluster) {
	var watching sync.WaitGroup
	var mu sync.Mutex // held while printing
	for i, n := range l.Nodes {
		watching.Go(func() {
			select {
			case <-ctx.Done():
				return
			case <-n.Ended:
			}
			mu.Lock()
			defer mu.Unlock()
			if exit, ok := errors.AsType[*exec.ExitError](n.Err); ok && exit.ExitCode() == problem.ExitRemoved {
				fmt.Fprintf(v.app.Out, "\nNode %d has left the cluster.\n", i+1)
				return
			}
			how := "it stopped normally"
			if n.Err != nil {
				how = n.Err.Error()
			}
			fmt.Fprintf(v.app.Out, "\nNode %d has exited: %s. To start it again, run this in another terminal:\n\n  %s\n",
				i+1, how, l.Command(v.app.Self, n))
		})
	}
	watching.Wait()
}

// welcomeNodes prints the addresses and data directory of the nodes, and commands to try.
func (v *server) welcomeNodes(l *localcluster.Cluster, temp bool) {
	fate := "kept"
	if temp {
		fate = "removed at the end"
	}
	var nodes strings.Builder
	for i, n := range l.Nodes {
		fmt.Fprintf(&nodes, "  node %d   %s   process %d\n", i+1, n.Address, n.PID())
	}
	if v.kafka {
		fmt.Fprintf(&nodes, "  kafka    the same addresses, for Kafka clients\n")
	}
	at := prose.QuoteArg(v.app.Self)
	if l.Nodes[0].Address != cli.DefaultServer {
		at += " --server " + prose.QuoteArg(l.Addresses())
	}
	last := l.Nodes[len(l.Nodes)-1]
	replicas := min(len(l.Nodes), 3)
	fmt.Fprintf(v.app.Out, `Tidewire is ready: %d nodes, one cluster.

%s
%[11]s  data     %[3]s (%s), logs beside it
  acks     after fsync on %d of %d

Try these commands in another terminal:

%[10]s  %[7]s pub orders.new 'hello'       publish a record, which also creates the stream
  %[7]s sub 'orders.>'               read this record and all later ones
  %[7]s cluster status               show the nodes and any problems
  kill -9 %-6[8]d                       kill a node; the others continue

To start that node again, run:

  %[9]s

Ctrl-C stops all nodes that run in this terminal.
`, len(l.Nodes), nodes.String(), l.Dir, fate, replicas/2+1, replicas, at, last.PID(), l.Command(v.app.Self, last),
		v.certsAdvice(),
		v.consoleLine(l.Nodes[0].Address))
}
