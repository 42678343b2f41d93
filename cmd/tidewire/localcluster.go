package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/internal/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// localCluster is a cluster of several nodes on this machine, each in a child process.
type localCluster struct {
	self     string // path of this program
	dir      string
	flags    []string // flags for every node, in addition to those of arguments
	outlives bool     // the nodes continue to run after this process ends
	secret   string
	ask      Asker
	nodes    []*localNode
}

// Asker asks the node at an address for the state of its cluster.
type Asker func(ctx context.Context, address string) (*adminv1.Cluster, error)

// localNode is one node of a localCluster. childNode is nil until the node has been started.
type localNode struct {
	listen string
	data   string
	log    string
	*childNode
}

// notStartedError says why a node did not start, with the end of the node's log.
type notStartedError struct {
	node int
	said string // the end of its log
	err  error
}

func (e *notStartedError) Error() string {
	return fmt.Sprintf("node %d did not start: %v", e.node, e.err)
}
func (e *notStartedError) Unwrap() error { return e.err }

// newLocalCluster prepares the directory dir for nodes that listen on consecutive ports, beginning with listen. It stores the secret of
// the cluster there, because a user who restarts a node needs the secret.
func newLocalCluster(self, dir, listen string, nodes int, ask Asker) (*localCluster, error) {
	l := &localCluster{self: self, dir: dir, ask: ask}
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return nil, err
	}
	addresses, err := addressesFrom(listen, nodes)
	if err != nil {
		return nil, err
	}
	for i, address := range addresses {
		name := filepath.Join(dir, "node"+strconv.Itoa(i+1))
		l.nodes = append(l.nodes, &localNode{listen: address, data: name, log: name + ".log"})
	}
	b, err := os.ReadFile(l.secretFile())
	if errors.Is(err, fs.ErrNotExist) {
		b = []byte(rand.Text())
		err = os.WriteFile(l.secretFile(), b, 0o600)
	}
	l.secret = strings.TrimSpace(string(b))
	return l, err
}

func (l *localCluster) secretFile() string { return filepath.Join(l.dir, "secret") }

// addressesFrom returns addresses with consecutive ports, beginning with listen. For port 0 it returns addresses whose ports are free.
//
// It looks for free ports below the range that the system uses for outgoing connections, so that no connection takes the port of a
// node that is down.
func addressesFrom(listen string, nodes int) (all []string, err error) {
	host, text, err := net.SplitHostPort(listen)
	if err != nil {
		return nil, err
	}
	port, err := strconv.Atoi(text)
	if err != nil {
		return nil, err
	}
	if port+nodes-1 > 65535 {
		return nil, fmt.Errorf("%d nodes do not fit between port %d and the last port, 65535", nodes, port)
	}
	if port > 0 {
		for i := range nodes {
			all = append(all, net.JoinHostPort(host, strconv.Itoa(port+i)))
		}
		return all, nil
	}
	for port = 7500; len(all) < nodes && port < 32768; port++ {
		address := net.JoinHostPort(host, strconv.Itoa(port))
		if free, err := net.Listen("tcp", address); err == nil {
			_ = free.Close()
			all = append(all, address)
		}
	}
	if len(all) < nodes {
		return nil, errors.New("there are no free ports")
	}
	return all, nil
}

// arguments returns the arguments that start n. joins is false only for the first node of a new cluster.
func (l *localCluster) arguments(n *localNode, joins bool) []string {
	args := append([]string{"server", "--dev", "--data", n.data, "--listen", n.listen}, l.flags...)
	if joins {
		args = append(args, "--join", strings.Join(l.others(n), ","))
	}
	return args
}

func (l *localCluster) others(than *localNode) (all []string) {
	for _, n := range l.nodes {
		if n != than {
			all = append(all, n.listen)
		}
	}
	return all
}

// command returns the shell command that starts n again.
func (l *localCluster) command(name string, n *localNode) string {
	words := []string{"TIDEWIRE_CLUSTER_SECRET=$(cat " + prose.QuoteArg(l.secretFile()) + ")", name}
	for _, arg := range l.arguments(n, true) {
		words = append(words, prose.QuoteArg(arg))
	}
	return strings.Join(words, " ")
}

// addresses returns the addresses of all nodes, separated by commas.
func (l *localCluster) addresses() string { return strings.Join(l.others(nil), ",") }

// start starts all nodes and waits until they are one cluster.
func (l *localCluster) start(ctx context.Context) error {
	var known, fresh []int
	for i, n := range l.nodes {
		if _, err := os.Stat(filepath.Join(n.data, "node.json")); err == nil {
			known = append(known, i)
		} else {
			fresh = append(fresh, i)
		}
	}
	// Nodes that already form a cluster start together, because they become ready only together. New nodes join one after the other, so
	// that each gets its own number.
	errs := make([]error, len(l.nodes))
	var starting sync.WaitGroup
	for _, i := range known {
		starting.Go(func() { errs[i] = l.launch(ctx, i, true) })
	}
	starting.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	for at, i := range fresh {
		if err := l.launch(ctx, i, at > 0 || len(known) > 0); err != nil {
			return err
		}
	}
	return l.unite(ctx)
}

// launch starts one node and waits until it is ready.
func (l *localCluster) launch(ctx context.Context, i int, joins bool) error {
	n := l.nodes[i]
	before := int64(0)
	if info, err := os.Stat(n.log); err == nil {
		before = info.Size()
	}
	child, err := startChild(ctx, childConfig{self: l.self, args: l.arguments(n, joins), env: []string{"TIDEWIRE_CLUSTER_SECRET=" + l.secret, "TIDEWIRE_TOKEN="},
		log: n.log, outlives: l.outlives})
	if err != nil {
		return &notStartedError{i + 1, logEnd(n.log, before), err}
	}
	n.childNode = child
	return nil
}

// logEnd returns the error that ended a node, or else the last 10 lines of its log. It ignores the log before from, in bytes.
func logEnd(log string, from int64) string {
	b, err := os.ReadFile(log)
	if err != nil || int64(len(b)) <= from {
		return ""
	}
	said := strings.TrimSpace(string(b[from:]))
	if i := strings.LastIndex("\n"+said, "\nerror "); i >= 0 {
		return said[i:]
	}
	lines := strings.Split(said, "\n")
	return strings.Join(lines[max(0, len(lines)-10):], "\n")
}

// unite waits until every node answers and the final number of nodes vote: 1, 3 or 5.
func (l *localCluster) unite(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, childPatience, fmt.Errorf("the nodes did not form a cluster within %v", childPatience))
	defer cancel()
	voters := min(len(l.nodes)-1+len(l.nodes)%2, 5)
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		if c, err := l.ask(ctx, l.nodes[0].address); err == nil && int(c.Quorum) > voters/2 && allReachable(c, len(l.nodes)) {
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func (p *proof) clusterAt(ctx context.Context, address string) (c *adminv1.Cluster, err error) {
	err = p.admin(ctx, address, func(ctx context.Context, conn *grpc.ClientConn) error {
		r, err := adminv1.NewClusterServiceClient(conn).GetCluster(ctx, &adminv1.GetClusterRequest{})
		c = r.GetCluster()
		return err
	})
	return c, err
}

func allReachable(c *adminv1.Cluster, nodes int) bool {
	for _, n := range c.Nodes {
		if n.Reachable {
			nodes--
		}
	}
	return nodes <= 0
}

// each calls f for all started nodes at the same time.
func (l *localCluster) each(f func(*localNode) error) error {
	errs := make([]error, len(l.nodes))
	var all sync.WaitGroup
	for i, n := range l.nodes {
		if n.childNode != nil {
			all.Go(func() { errs[i] = f(n) })
		}
	}
	all.Wait()
	return errors.Join(errs...)
}

// stop ends all nodes normally, and kill ends them at once.
func (l *localCluster) stop() error { return l.each(func(n *localNode) error { return n.stop() }) }
func (l *localCluster) kill() error { return l.each(func(n *localNode) error { return n.kill() }) }
