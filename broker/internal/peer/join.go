package peer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// joinRequest is what a node with an empty directory asks of a node of the cluster.
type joinRequest struct {
	Address string `json:"address,omitempty"` // empty: not known before the node listens
	Replace uint64 `json:"replace,omitempty"` // the node whose disk was lost
	// Lost says that if Address belongs to a node, that node's disk was lost, and this one replaces it.
	Lost    bool `json:"lost,omitempty"`
	Formats int  `json:"formats,omitempty"` // the newest data format that it reads
}

// joinAnswer tells the new node its identity.
type joinAnswer struct {
	Cluster     string `json:"cluster"`
	Node        uint64 `json:"node"`
	Incarnation uint64 `json:"incarnation"`
}

// joinTime bounds one attempt to join at one address. The cluster may be electing a leader.
const joinTime = 15 * time.Second

// errNoJoinSecret is the error of a node that cannot join, because it has no secret.
var errNoJoinSecret = &env.ClusterError{
	Id: explain.ClusterSecret,
	Err: errors.New(
		"a node has to prove that it belongs to the cluster: if the other nodes have certificates, give this one its own with --certs, " +
			"or a token with --token, which `tidewire token create --node` makes; otherwise set cluster.secret, or TIDEWIRE_CLUSTER_SECRET, to the secret that they have"),
}

// JoinCluster asks the nodes of Config.Join to take this one into their cluster.
func (ps *Peers) JoinCluster(ctx context.Context) (id env.Identity, err error) {
	if ps.Secret == "" {
		return id, errNoJoinSecret
	}
	err = ps.tryJoinAddresses(ctx, func(ctx context.Context, address string) error {
		id, err = ps.joinAt(ctx, address, "")
		return err
	})
	return id, err
}

// tryJoinAddresses calls ask for the nodes of Config.Join, in turn and repeatedly, until one call succeeds or a node
// refuses this one for good.
func (ps *Peers) tryJoinAddresses(ctx context.Context, ask func(ctx context.Context, address string) error) error {
	lastWarning := time.Time{}
	for {
		var errs []error
		for _, address := range env.SplitAddresses(ps.Config().Others()) {
			err := ask(ctx, address)
			if err == nil {
				return nil
			}
			errs = append(errs, fmt.Errorf("%s: %w", address, err))
			if env.Final(err) {
				return env.RefusedByCluster(fmt.Errorf("joining the cluster at %w", errors.Join(errs...)))
			}
		}
		if time.Since(lastWarning) > 10*time.Second {
			lastWarning = time.Now()
			ps.Log.Warn("no node of --join has taken this one in yet; trying again", zap.Error(errors.Join(errs...)))
		}
		if !backoff.Sleep(ctx, 500*time.Millisecond) {
			return fmt.Errorf("joining the cluster: %w: %w", ctx.Err(), errors.Join(errs...))
		}
	}
}

// joinAt asks the node at an address to add this one to its cluster. run is newcomer.run during a bootstrap, and
// otherwise "".
//
// Errors: errNoCluster; errSelf; those of the other node.
func (ps *Peers) joinAt(ctx context.Context, address, run string) (id env.Identity, err error) {
	ctx, cancel := context.WithTimeout(ctx, joinTime)
	defer cancel()
	cfg := ps.Config()
	c, err := ps.dialPeer(ctx, address)
	if err != nil {
		return id, err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	theirs, err := DialHandshake(c, ps.Secret, Claim{Purpose: ForJoin, Run: run})
	if err != nil {
		return id, err
	}
	if theirs.Cluster == "" {
		return id, errNoCluster
	}
	request := joinRequest{
		Replace: uint64(cfg.Replace),
		Address: advertised(cfg, nil),
		Lost:    cfg.Nodes != "",
		Formats: catalog.NewestFormat,
	}
	b, err := json.Marshal(request)
	if err != nil {
		return id, err
	}
	if err := sendAuth(c, b); err != nil {
		return id, err
	}
	b, err = readAuth(c)
	if err != nil {
		return id, err
	}
	var a joinAnswer
	if err := json.Unmarshal(b, &a); err != nil || a.Cluster != theirs.Cluster || a.Node == 0 || a.Incarnation == 0 {
		return id, fmt.Errorf("it answers %q: does it run another version?", b)
	}
	return env.Identity{
		Format:      disk.IdentityFormat,
		ClusterHex:  a.Cluster,
		Node:        a.Node,
		Incarnation: a.Incarnation,
	}, nil
}

var errJoinerGone = &wire.Error{
	Code:    wire.CodeDenied,
	Bits:    wire.ErrorRetriable,
	Message: "the connection was closed while the request waited for the catalog",
}

// admitJoiner adds the node at the other end of c to the cluster, and tells it its identity.
func (ps *Peers) admitJoiner(c net.Conn) {
	_ = c.SetDeadline(time.Now().Add(joinTime))
	who := identityOf(c)
	var request joinRequest
	b, err := readAuth(c)
	if err == nil {
		err = json.Unmarshal(b, &request)
	}
	if err == nil {
		err = ps.refuseOldJoiner(request.Formats)
	}
	var member *catalog.Node
	if err == nil {
		ctx, cancel := context.WithTimeout(ps.Ctx, joinTime-time.Second)
		ps.serving.Go(func() { // the joiner sends nothing more, so the read returns when either side closes c
			_, _ = c.Read(make([]byte, 1))
			cancel()
		})
		asked := request
		ps.serving.Go(func() { ps.declareLost(ctx, asked) })
		member, err = ps.addJoiner(ctx, who, &request)
		if err != nil && errors.Is(ctx.Err(), context.Canceled) && ps.Ctx.Err() == nil {
			// The reader above has cancelled ctx: the joiner has gone, and this node is not stopping.
			err = errJoinerGone
		}
		cancel()
	}
	if err == nil {
		b, err = json.Marshal(joinAnswer{
			Cluster:     ps.Identity.ClusterHex,
			Node:        member.ID,
			Incarnation: member.Incarnation,
		})
	}
	if err != nil {
		we := *ps.WireError(err)
		we.Bits |= wire.ErrorEndsConnection
		_, _ = c.Write(we.AppendTo(nil, 0))
		ps.guard.Audit.Refused(who, actionJoin, "", err)
		for id, m := range ps.Catalog.State().Nodes {
			if m.Address == request.Address { // a member has probably lost its disk; `tidewire why` reports that
				ps.Failures.Add(diagnose.Failure{Kind: diagnose.JoinsAsNew, Peer: id})
			}
		}
		ps.Log.Warn("a node that wants to join is refused", zap.Stringer("address", c.RemoteAddr()), zap.Error(err))
		return
	}
	ps.Log.Info("a node joins", zap.Uint64("node", member.ID), zap.Uint64("incarnation", member.Incarnation),
		zap.String("address", request.Address))
	details, _ := json.Marshal(request) // strings and numbers always encode
	ps.guard.Audit.Acted(who, actionJoin, fmt.Sprint("node ", member.ID), string(details), nil)
	_ = sendAuth(c, b)
}

// addJoiner adds the node who to the catalog, if it may join.
func (ps *Peers) addJoiner(ctx context.Context, who *auth.Identity, request *joinRequest) (_ *catalog.Node, err error) {
	seen := ps.Catalog.State() // before anything waits for a leader
	if err := ps.confirmValid(ctx, who); err != nil {
		return nil, err
	}
	if request.Lost && request.Replace == 0 {
		// The joiner does not know its former number. It replaces the node that had its address, if there is one.
		request.Replace, err = ps.findLostNode(ctx, request.Address)
	} else {
		err = ps.mayReplace(ctx, request.Replace)
	}
	if err != nil {
		return nil, err
	}
	member, err := ps.Catalog.AddNodeAsOf(ctx, request.Address, request.Replace, seen)
	if errors.Is(err, raft.ErrRefused) { // a joiner that still runs asks again
		err = &wire.Error{Code: wire.CodeDenied, Bits: wire.ErrorRetriable, Message: err.Error()}
	}
	return member, err
}

// findLostNode returns the node of the cluster that had an address and has lost its disk, or 0 if no node had the
// address. It returns a retriable error while that node still seems to run, because its connections may end a little
// later than the node.
func (ps *Peers) findLostNode(ctx context.Context, address string) (uint64, error) {
	if err := ps.Catalog.Confirm(ctx); err != nil {
		return 0, err
	}
	for id, m := range ps.Catalog.State().Nodes {
		if address == "" || m.Address != address {
			continue
		}
		err := ps.mayReplace(ctx, id)
		if we, ok := errors.AsType[*wire.Error](err); ok {
			err = &wire.Error{
				Code:       we.Code,
				Bits:       we.Bits | wire.ErrorRetriable,
				RetryAfter: time.Second,
				Message:    we.Message,
			}
		}
		return id, err
	}
	return 0, nil
}

// mayReplace returns an error if node is running: after a replacement, its data could never be used again.
func (ps *Peers) mayReplace(ctx context.Context, node uint64) error {
	if node == 0 {
		return nil
	}
	if err := ps.Catalog.Confirm(ctx); err != nil {
		return err
	}
	m := ps.Catalog.State().Nodes[node]
	if m == nil {
		return &wire.Error{
			Code: wire.CodeDenied,
			Message: fmt.Sprintf("this cluster has no node %d to replace: leave out --replace to join as a new node",
				node),
		}
	}
	running := m.Server() == ps.Self
	for _, l := range ps.Mux.Links() {
		if l.To == m.Server() && l.Up {
			running = true
		}
	}
	if !running {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, StatusTime)
	defer cancel()
	// A connection outlives a machine that has lost its power, so a link that is up does not prove that the node runs.
	// Ask the node. Both results refuse the joiner, but without an answer it may try again.
	if ps.Ask(ctx, m.Server(), AskClock, nil, new(int64)) != nil {
		return &wire.Error{
			Code: wire.CodeDenied,
			Bits: wire.ErrorRetriable,
			Message: fmt.Sprintf(
				"node %d does not answer: it can be replaced when its connection has ended", node),
		}
	}
	return &wire.Error{
		Code: wire.CodeDenied,
		Message: fmt.Sprintf(
			"node %d is running, at %s: stop it first if its disk is to be replaced, or leave out --replace to join as a new node", node, ps.AddressOf(m.Server())),
	}
}

// AwaitCatalog announces this node to the cluster, and waits until its catalog is up to date. After that the node can
// serve clients.
func (ps *Peers) AwaitCatalog(ctx context.Context) error {
	if !ps.Clustered {
		return nil
	}
	ps.Requests.Go(ps.runCopyCheck)
	ps.listens.Store(true)
	ps.Follow()
	met := make(chan error, 1)
	ps.Requests.Go(func() { met <- ps.meet(ps.Config().Others()) })
	me := ps.Member()
	lastWarning := time.Now()
	timeout := time.Second
	for {
		attempt, cancel := context.WithTimeout(ctx, timeout)
		err := ps.Catalog.Announce(attempt, me)
		if err == nil {
			err = ps.Catalog.Confirm(attempt)
		}
		if attempt.Err() != nil && ps.Catalog.Group().Leader() != "" { // with slow disks, a commit takes longer
			timeout = min(2*timeout, env.RequestTimeout)
		}
		cancel()
		if isOldCopy(err) { // this node runs on an old copy of its data directory
			return ps.bar(err)
		}
		// Another node may have found this directory to be an old copy meanwhile (compareMemories).
		if err := ps.barredError(); err != nil {
			return err
		}
		if err == nil {
			break
		}
		// If another node refuses this one, the attempt itself shows only that no leader was reached. Report the
		// refusal instead of trying forever.
		if refused := ps.lastRefusal(); refused != nil {
			if ps.isRemoved(refused) {
				return ErrRemoved
			}
			return env.RefusedByCluster(refused)
		}
		if !Transient(err) {
			return env.RefusedByCluster(err)
		}
		if ctx.Err() != nil {
			return fmt.Errorf("waiting for a majority of the cluster: %w", ctx.Err())
		}
		if time.Since(lastWarning) > 10*time.Second {
			lastWarning = time.Now()
			ps.Log.Warn(
				"waiting for a majority of the cluster's nodes: start the others, or name them with --join if they have moved", zap.Error(err))
		}
	}
	ps.guard.RulesKnown()
	ps.Follow()
	if ps.disk.Data.Minted { // the data directory is new
		ps.awaitVoters(ctx)
	}
	select { // a lone node gets here without any other node, so check that --join names no other cluster
	case err := <-met:
		if errors.Is(err, &wire.Error{Code: wire.CodeWrongCluster}) {
			return env.RefusedByCluster(err)
		}
	case <-time.After(meetTime):
	case <-ctx.Done():
	}
	return ps.barredError()
}

// votersTime is how long a node that joins waits until the catalog has all its voters.
const votersTime = 3 * time.Second

// awaitVoters waits, after this node has joined, until the catalog has as many voters as its nodes allow. Voters are
// added one by one. With only two, the loss of either stops the catalog, so a new cluster must not look complete to an
// operator before then.
func (ps *Peers) awaitVoters(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, votersTime)
	defer cancel()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		if _, voters := ps.Catalog.Group().Quorum(); int(voters) >= ps.Catalog.State().Voters() {
			return
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			ps.Log.Info(
				"the catalog has fewer voters than it will have: stop no node until `tidewire cluster status` says that nothing is wrong")
			return
		}
	}
}

// meetTime is how long a start waits for nodes of --join that do not answer, after a majority of the cluster has
// answered.
const meetTime = 2 * time.Second

// Transient reports whether err only says that the cluster has no leader at the moment, or cannot be reached.
func Transient(err error) bool {
	transients := []error{context.DeadlineExceeded, raft.ErrNotLeader, raft.ErrUnknownOutcome, raft.ErrNoPeer}
	for _, transient := range transients {
		if errors.Is(err, transient) {
			return true
		}
	}
	return false
}
