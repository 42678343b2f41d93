// Package localcluster runs nodes in child processes on this machine, for tidewire dev and tidewire demo.
//
// A cluster has one directory. It holds the file secret, and for each node the data directory nodeN and the log
// nodeN.log. A node that does not start gives a *NotStartedError with the end of its log. The caller stops the nodes,
// also after an error.
package localcluster

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Cluster is a cluster of several nodes on this machine, each in a child process.
type Cluster struct {
	self     string // path of this program
	Dir      string
	Flags    []string // flags for every node, in addition to those of arguments
	Outlives bool     // the nodes continue to run after this process ends
	secret   string
	ask      Asker
	Nodes    []*Node
}

// Asker asks the node at an address for the state of its cluster.
type Asker func(ctx context.Context, address string) (*adminv1.Cluster, error)

// Node is one node of a Cluster. Child is nil until the node has been started.
type Node struct {
	listen string
	data   string
	log    string
	*Child
}

// NotStartedError says why a node did not start, with the end of the node's log.
type NotStartedError struct {
	Node int
	Said string // the end of its log
	err  error
}

func (e *NotStartedError) Error() string {
	return fmt.Sprintf("node %d did not start: %v", e.Node, e.err)
}

func (e *NotStartedError) Unwrap() error { return e.err }

// New prepares the directory dir for nodes that listen on consecutive ports, beginning with listen. It stores the secret of
// the cluster there, because a user who restarts a node needs the secret.
func New(self, dir, listen string, nodes int, ask Asker) (*Cluster, error) {
	l := &Cluster{self: self, Dir: dir, ask: ask}
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return nil, err
	}
	addresses, err := addressesFrom(listen, dir, nodes)
	if err != nil {
		return nil, err
	}
	for i, address := range addresses {
		name := filepath.Join(dir, "node"+strconv.Itoa(i+1))
		l.Nodes = append(l.Nodes, &Node{listen: address, data: name, log: name + ".log"})
	}
	b, err := os.ReadFile(l.secretFile())
	if errors.Is(err, fs.ErrNotExist) {
		b = []byte(rand.Text())
		err = os.WriteFile(l.secretFile(), b, 0o600)
	}
	l.secret = strings.TrimSpace(string(b))
	return l, err
}

func (l *Cluster) secretFile() string { return filepath.Join(l.Dir, "secret") }

// addressesFrom returns addresses with consecutive ports, beginning with listen. For port 0 it returns addresses whose
// ports are free.
//
// It looks for free ports below the range that the system uses for outgoing connections, so that no connection takes
// the port of a node that is down. The search begins at a port that depends on dir, so that another cluster is unlikely
// to take it either.
func addressesFrom(listen, dir string, nodes int) (all []string, err error) {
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
	dir, err = filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	const (
		lowest     = 7500  // the search begins below the port of Kafka, on which a node may listen too
		beginnings = 1500  // the number of ports at which it may begin
		outgoing   = 32768 // the first port for outgoing connections
	)
	first := lowest + int(crc32.ChecksumIEEE([]byte(dir))%beginnings)
	for port = first; len(all) < nodes && port < outgoing; port++ {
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
func (l *Cluster) arguments(n *Node, joins bool) []string {
	args := append([]string{"server", "--dev", "--data", n.data, "--listen", n.listen}, l.Flags...)
	if joins {
		args = append(args, "--join", strings.Join(l.addressesExcept(n), ","))
	}
	return args
}

func (l *Cluster) addressesExcept(except *Node) (all []string) {
	for _, n := range l.Nodes {
		if n != except {
			all = append(all, n.listen)
		}
	}
	return all
}

// Command returns the shell command that starts n again.
func (l *Cluster) Command(name string, n *Node) string {
	words := []string{"TIDEWIRE_CLUSTER_SECRET=$(cat " + prose.QuoteArg(l.secretFile()) + ")", prose.QuoteArg(name)}
	for _, arg := range l.arguments(n, true /* joins */) {
		words = append(words, prose.QuoteArg(arg))
	}
	return strings.Join(words, " ")
}

// Addresses returns the addresses of all nodes, separated by commas.
func (l *Cluster) Addresses() string { return strings.Join(l.addressesExcept(nil), ",") }

// Start starts all nodes and waits until they are one cluster.
func (l *Cluster) Start(ctx context.Context) error {
	var known, fresh []int
	for i, n := range l.Nodes {
		if _, err := os.Stat(filepath.Join(n.data, "node.json")); err == nil {
			known = append(known, i)
		} else {
			fresh = append(fresh, i)
		}
	}
	// Nodes that already form a cluster start together, because they become ready only together. New nodes join one
	// after the other, so that each gets its own number.
	errs := make([]error, len(l.Nodes))
	var starting sync.WaitGroup
	for _, i := range known {
		starting.Go(func() { errs[i] = l.Launch(ctx, i, true /* joins */) })
	}
	starting.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	for at, i := range fresh {
		joins := at > 0 || len(known) > 0
		if err := l.Launch(ctx, i, joins); err != nil {
			return err
		}
	}
	return l.awaitCluster(ctx)
}

// Launch starts one node and waits until it is ready.
func (l *Cluster) Launch(ctx context.Context, i int, joins bool) error {
	n := l.Nodes[i]
	before := int64(0)
	if info, err := os.Stat(n.log); err == nil {
		before = info.Size()
	}
	child, err := StartChild(ctx, ChildConfig{
		Self:     l.self,
		Args:     l.arguments(n, joins),
		env:      []string{"TIDEWIRE_CLUSTER_SECRET=" + l.secret, "TIDEWIRE_TOKEN="},
		Log:      n.log,
		Outlives: l.Outlives,
	})
	if err != nil {
		return &NotStartedError{Node: i + 1, Said: logEnd(n.log, before), err: err}
	}
	n.Child = child
	return nil
}

// logEnd returns the error that ended a node, or else the last 10 lines of its log. It ignores the log before from, in
// bytes.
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

// awaitCluster waits until every node answers and the final number of nodes vote: 1, 3 or 5.
func (l *Cluster) awaitCluster(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, childTimeout, fmt.Errorf("the nodes did not form a cluster within %v",
		childTimeout))
	defer cancel()
	voters := min(len(l.Nodes)-1+len(l.Nodes)%2, 5)
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		if c, err := l.ask(ctx, l.Nodes[0].Address); err == nil && int(c.Quorum) > voters/2 && allReachable(c, len(l.Nodes)) {
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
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
func (l *Cluster) each(f func(*Node) error) error {
	errs := make([]error, len(l.Nodes))
	var all sync.WaitGroup
	for i, n := range l.Nodes {
		if n.Child != nil {
			all.Go(func() { errs[i] = f(n) })
		}
	}
	all.Wait()
	return errors.Join(errs...)
}

// Stop ends all nodes normally.
func (l *Cluster) Stop() error { return l.each(func(n *Node) error { return n.Stop() }) }

// Kill ends all nodes at once.
func (l *Cluster) Kill() error { return l.each(func(n *Node) error { return n.Kill() }) }

// SameSignal is how long after the first signal another one counts as the same. A terminal sends Ctrl-C to a whole
// process group, and the parent process may forward it too.
const SameSignal = 200 * time.Millisecond

// StopUnless stops all nodes normally. If another signal arrives meanwhile, it kills them and returns false.
func (l *Cluster) StopUnless(signals <-chan os.Signal) (err error, patient bool) {
	began := time.Now()
	stopped := make(chan error, 1)
	go func() { stopped <- l.Stop() }()
	for {
		select {
		case err := <-stopped:
			return err, true
		case <-signals:
			if time.Since(began) < SameSignal {
				continue
			}
			_ = l.Kill()
			<-stopped
			return nil, false
		}
	}
}
