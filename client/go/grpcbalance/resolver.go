package grpcbalance

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

const defaultPort = "7420"

// builder makes resolvers for Scheme.
type builder struct {
	options []grpc.DialOption // for the connections that watch nodes; nil: only the credentials of the client
}

func (*builder) Scheme() string { return Scheme }

// Build implements resolver.Builder.
func (b *builder) Build(
	target resolver.Target, cc resolver.ClientConn, o resolver.BuildOptions,
) (resolver.Resolver, error) {
	r := &discovery{cc: cc, options: b.options, watches: make(map[string]*addressWatch)}
	if r.options == nil {
		if o.DialCreds == nil {
			return nil, errors.New("grpcbalance: give grpc.WithTransportCredentials")
		}
		r.options = []grpc.DialOption{grpc.WithTransportCredentials(o.DialCreds)}
	}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	r.mu.Lock()
	defer r.mu.Unlock()
	for a := range strings.SplitSeq(target.Endpoint(), ",") {
		a = strings.TrimSpace(a)
		if a == "" {
			r.cancel()
			return nil, errors.New("grpcbalance: an address is empty: use tidewire:///host1,host2")
		}
		if _, _, err := net.SplitHostPort(a); err != nil {
			a = net.JoinHostPort(strings.Trim(a, "[]"), defaultPort)
		}
		r.seeds = append(r.seeds, a)
		r.startWatchLocked(a)
	}
	return r, nil
}

// discovery is the resolver. It watches all nodes of a cluster, and each node reports the partitions that it leads. So a
// new leader is known at once, and the report of a dead node is dropped with its connection.
type discovery struct {
	cc      resolver.ClientConn
	options []grpc.DialOption
	seeds   []string // the addresses in the target of NewClient
	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu         sync.Mutex               // guards the fields below, and those of each addressWatch
	watches    map[string]*addressWatch // by address
	lastReport *logv1.WatchNodeResponse // the last report of any node of the cluster; it has the cluster's id
}

// addressWatch is the state of one address that discovery watches.
type addressWatch struct {
	cancel context.CancelFunc
	seed   bool                     // the address is in the target of NewClient
	report *logv1.WatchNodeResponse // the node's last report; nil if no node answers there
	err    error                    // why no node answers
}

func (r *discovery) startWatchLocked(address string) {
	ctx, cancel := context.WithCancel(r.ctx)
	w := &addressWatch{cancel: cancel, seed: slices.Contains(r.seeds, address)}
	r.watches[address] = w
	r.running.Go(func() { r.watch(ctx, address, w) })
}

// The wait before an address is tried again doubles each time.
const (
	firstRetryPause = 50 * time.Millisecond
	maxRetryPause   = 5 * time.Second
)

// watch receives the reports of the node at an address, and reconnects after each failure, until ctx ends.
func (r *discovery) watch(ctx context.Context, address string, w *addressWatch) {
	pauses := backoff.Pauses{First: firstRetryPause, Limit: maxRetryPause}
	for ctx.Err() == nil {
		accepted := false
		err := r.receiveReports(ctx, address, func(report *logv1.WatchNodeResponse) {
			pauses.Reset()
			accepted = true
			r.update(w, report, nil)
		})
		// If only the token of a working watch has expired, the node is still there, so its report stays.
		if !accepted || status.Code(err) != codes.Unauthenticated {
			r.update(w, nil, err)
		}
		pauses.Sleep(ctx)
	}
}

// receiveReports calls WatchNode at an address, and passes each report to onReport, until the call fails.
func (r *discovery) receiveReports(ctx context.Context, address string, onReport func(*logv1.WatchNodeResponse)) error {
	conn, err := grpc.NewClient("passthrough:///"+address, r.options...)
	if err != nil {
		return err
	}
	defer conn.Close()
	s, err := logv1.NewLogServiceClient(conn).WatchNode(ctx, new(logv1.WatchNodeRequest))
	for err == nil {
		var report *logv1.WatchNodeResponse
		report, err = s.Recv()
		if err == nil {
			onReport(report)
		}
	}
	return err
}

// update records a node's report, or the error why there is none, and gives gRPC the new topology.
func (r *discovery) update(w *addressWatch, report *logv1.WatchNodeResponse, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ctx.Err() != nil {
		return
	}
	if report != nil && !w.seed && report.ClusterId != r.lastReport.GetClusterId() {
		report = nil
		err = errOtherCluster
	}
	stillDown := report == nil && w.report == nil
	w.report = report
	w.err = err
	if report != nil {
		r.lastReport = report
		r.updateWatchesLocked(report.Nodes)
	}
	t := r.topologyLocked()
	switch {
	case len(t.nodes) == 0: // keep the connections for calls: perhaps only the watches have failed
		var errs []error
		for _, w := range r.watches {
			errs = append(errs, w.err)
		}
		allFailed := !slices.Contains(errs, nil) // a watch without an error has not got its first answer yet
		if allFailed {
			r.cc.ReportError(errors.Join(errs...))
		}
	case !stillDown:
		t.cluster = r.lastReport.GetClusterId()
		state := resolver.State{
			Attributes:    attributes.New(topologyKey{}, t),
			ServiceConfig: r.cc.ParseServiceConfig(`{"loadBalancingConfig":[{"` + Scheme + `":{}}]}`),
		}
		for _, address := range slices.Sorted(maps.Keys(t.nodes)) {
			state.Addresses = append(state.Addresses, resolver.Address{Addr: address, ServerName: address})
		}
		// An error asks the resolver to resolve again. It does so anyway, with the next report.
		_ = r.cc.UpdateState(state)
	}
}

var errOtherCluster = errors.New("grpcbalance: a node of another cluster answers at an advertised address")

// updateWatchesLocked makes the watches match the seeds and the given nodes of the cluster: it starts the missing ones,
// and stops all others.
func (r *discovery) updateWatchesLocked(nodes []*logv1.Node) {
	wanted := make(map[string]bool)
	for _, a := range r.seeds {
		wanted[a] = true
	}
	for _, n := range nodes {
		wanted[n.Address] = true
		if r.watches[n.Address] == nil {
			r.startWatchLocked(n.Address)
		}
	}
	for a, w := range r.watches {
		if !wanted[a] {
			w.cancel()
			delete(r.watches, a)
		}
	}
}

// topologyLocked builds a topology from the last reports of all nodes.
func (r *discovery) topologyLocked() *topology {
	known := make(map[uint64]string) // by node: its address; a seed may be another name for it
	for _, a := range slices.Sorted(maps.Keys(r.watches)) {
		report := r.watches[a].report
		if report == nil {
			continue
		}
		advertised := slices.ContainsFunc(report.Nodes, func(n *logv1.Node) bool {
			return n.Id == report.Node && n.Address == a
		})
		if known[report.Node] == "" || advertised {
			known[report.Node] = a
		}
	}
	t := &topology{nodes: make(map[string]bool), streams: make(map[uint64]*stream)}
	for _, a := range known {
		t.add(a, r.watches[a].report)
	}
	return t
}

// ResolveNow does nothing: the nodes tell about changes by themselves.
func (*discovery) ResolveNow(resolver.ResolveNowOptions) {}

// Close implements resolver.Resolver.
func (r *discovery) Close() {
	r.cancel()
	r.running.Wait()
}
