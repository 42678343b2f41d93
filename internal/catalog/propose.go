package catalog

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/timeline/actor"
	"github.com/tidewire/tidewire/raft"
)

// proposals are the commands that this node has proposed and not applied yet. Their callers wait for the result.
type proposals struct {
	mu      sync.Mutex
	run     string // random prefix of the ids, so that no other node or run uses the same ones
	last    uint64
	waiting map[string]chan result // by id; each channel has room for one result
}

// begin returns a new id for a command, and the channel for its result.
func (p *proposals) begin() (id string, answer <-chan result) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.waiting == nil {
		p.run = rand.Text()
		p.waiting = make(map[string]chan result)
	}
	p.last++
	id = fmt.Sprintf("%s.%d", p.run, p.last)
	c := make(chan result, 1)
	p.waiting[id] = c
	return id, c
}

func (p *proposals) end(id string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.waiting, id)
}

// answer sends the result to the caller that waits for the command.
func (p *proposals) answer(id string, r result) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c := p.waiting[id]; c != nil {
		deliver(c, r)
	}
}

// answerAll sends r to all callers that have no result yet. It keeps a result that a caller has not read yet. For
// example, the first node of a cluster restores a snapshot right after it has added the second one, and the result of
// that command must not turn into an unknown outcome.
func (p *proposals) answerAll(r result) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.waiting {
		if len(c) == 0 {
			deliver(c, r)
		}
	}
}

// deliver sends r without blocking. It replaces an earlier result that the caller has not read yet, such as an unknown
// outcome. The caller of deliver holds proposals.mu.
func deliver(c chan result, r result) {
	select {
	case <-c:
	default:
	}
	c <- r
}

// repeatPause is the pause before a command with an unknown outcome is proposed again.
const repeatPause = 50 * time.Millisecond

// repeatable reports whether the command may be applied twice, because the second time changes nothing that matters.
func (c *command) repeatable() bool {
	switch c.Op {
	// opMoveReplicas is not listed, because after it the next plan decides.
	case opLease, opUpgrade, opConsumers, opRemoved, opSkip, opAnnounce,
		opAddRules, opRemoveRules, opAddToken, opRevokeToken, opRevokeKey,
		opNoteLoss, opDismissLoss,
		opDrainNode, opRemoveNode, opForgetNode, opRebalance, opMoved, opReplicaRemoved,
		opSetAutopilot, opSetThrottling:
		return true
	}
	return c.Request != nil
}

// propose sends a command to the leader, waits until it is committed and applied here, and returns its result. With
// CheckOnly, propose only tries the command on the current state, which it does not change.
func (c *Catalog) propose(ctx context.Context, cmd command, options ...Option) (result, error) {
	for _, option := range options {
		option(&cmd)
	}
	// All nodes must compute the same placement, but each has its own view of which nodes are down or full. So the
	// proposer puts its view into the command.
	addsPartitions := cmd.Create != nil || (cmd.Update != nil && cmd.Update.Partitions != nil)
	if c.cfg.Down != nil && addsPartitions {
		down := c.cfg.Down()
		full := c.cfg.TooFull()
		if len(down)+len(full) > 0 {
			if err := c.Confirm(ctx); err != nil { // the placement depends on the newest streams
				return result{}, err
			}
		}
		c.State().addPlacementHints(&cmd, down, full)
	}
	cmd.Format = cmp.Or(cmd.Format, FloorFormat)
	if cmd.checkOnly {
		if err := c.Confirm(ctx); err != nil {
			return result{}, err
		}
		cmd.Now = c.cfg.Clock().UnixMilli()
		next, r := step(c.State(), &cmd)
		if r.err == nil && cmd.foreseen != nil {
			*cmd.foreseen = next.Ahead()
		}
		return r, r.err
	}
	id, answer := c.machine.proposals.begin()
	defer c.machine.proposals.end(id)
	cmd.Proposal = id
	cmd.User = actor.Of(ctx)
	data, err := json.Marshal(cmd)
	if err != nil {
		return result{}, err
	}
	var unknown error // of the attempt before, which may have written the command
	for {
		r, err := c.outcome(ctx, c.group.Forward(ctx, data), answer)
		if err == nil {
			return r, r.err
		}
		// ErrNotLeader promises that nothing was changed. That holds only for this attempt, so report the unknown
		// outcome of the earlier one.
		if unknown != nil && errors.Is(err, raft.ErrNotLeader) {
			return result{}, unknown
		}
		err = fmt.Errorf("catalog: %s: %w", cmd.Op, err)
		if !errors.Is(err, raft.ErrUnknownOutcome) || !cmd.repeatable() {
			return result{}, err
		}
		unknown = err
		select {
		case <-time.After(repeatPause):
		case <-ctx.Done():
			return result{}, err
		case <-c.stopped:
			return result{}, err
		}
	}
}

// outcome waits for the result of a command. forwardErr is the error that Forward has returned for it.
//
// Errors: ErrNotLeader if the command was certainly not written; ErrUnknownOutcome or ctx's error if it may have been
// written; the leader's error if the leader refused the command.
func (c *Catalog) outcome(ctx context.Context, forwardErr error, answer <-chan result) (result, error) {
	switch {
	case forwardErr == nil: // the command is committed, and this node will apply it
		select {
		case r := <-answer:
			if !errors.Is(r.err, raft.ErrUnknownOutcome) {
				return r, nil
			}
			forwardErr = r.err // a snapshot has covered the command, so its result may be lost
		case <-ctx.Done():
			return result{}, fmt.Errorf("%w; the change may still be made", ctx.Err())
		case <-c.stopped:
			return result{}, raft.ErrClosed
		}
	case errors.Is(forwardErr, raft.ErrNotLeader), errors.Is(forwardErr, raft.ErrNoPeer): // Forward found no leader
		return result{}, fmt.Errorf("%w; nothing was changed", &raft.NotLeaderError{Group: CatalogGroup})
	case errors.Is(forwardErr, raft.ErrRefused), errors.Is(forwardErr, raft.ErrClosed),
		errors.Is(forwardErr, raft.ErrFailed):
		return result{}, forwardErr
	}
	// The command may have been written. If so, this node has applied it when ConfirmProposals returns, and the result
	// waits in answer.
	if err := c.group.ConfirmProposals(ctx); err == nil {
		select {
		case r := <-answer:
			if !errors.Is(r.err, raft.ErrUnknownOutcome) {
				return r, nil
			}
		default:
		}
	} else if ctx.Err() != nil {
		return result{}, fmt.Errorf("%w; the change may still be made", ctx.Err())
	}
	return result{}, fmt.Errorf("%w: %w", raft.ErrUnknownOutcome, forwardErr)
}

// forwarded commits a command that a node has sent to the leader (raft.GroupConfig.Forwarded). It runs on the leader
// and sets the time of the command from the leader's clock, because the clocks of two nodes can differ by days.
func (c *Catalog) forwarded(ctx context.Context, request []byte) error {
	var cmd command
	if err := json.Unmarshal(request, &cmd); err != nil {
		return fmt.Errorf("%w: the command cannot be decoded: %w", raft.ErrRefused, err)
	}
	if cmd.Format > NewestFormat || !cmd.Op.known() {
		return fmt.Errorf(
			"%w: node %s leads the catalog and does not know command %q of format %d: upgrade that node first",
			raft.ErrRefused, c.cfg.Server, cmd.Op, cmd.Format)
	}
	if err := c.State().refuseFormat(&cmd); err != nil {
		return err
	}
	// Admit one joining node at a time. Two requests for the same place could otherwise both pass the check.
	if cmd.Op == opAddNode && cmd.Member != nil {
		c.adding.Lock()
		defer c.adding.Unlock()
		if err := c.refuseOvertaken(ctx, cmd.Member); err != nil {
			return err
		}
	}
	_, err := c.commit(ctx, &cmd)
	return err
}

// commit writes a command at this node, which must lead, and returns its result.
func (c *Catalog) commit(ctx context.Context, cmd *command) (result, error) {
	cmd.Now = c.cfg.Clock().UnixMilli()
	data, err := json.Marshal(cmd)
	if err != nil {
		return result{}, err
	}
	future := c.group.Propose(ctx, data)
	select {
	case <-future.Done():
		applied, err := future.Wait()
		r, _ := applied.(result)
		return r, err
	case <-ctx.Done():
		return result{}, fmt.Errorf("%w: %w", raft.ErrUnknownOutcome, ctx.Err())
	}
}

// Confirm waits until State includes everything that was acknowledged anywhere in the cluster before the call, such as
// a stream, a node or a producer id that another node has just created.
//
// Errors: ctx's error if no leader was reachable in time; raft.ErrNotLeader if this node is cut off; raft.ErrClosed;
// raft.ErrFailed.
func (c *Catalog) Confirm(ctx context.Context) error {
	if err := c.group.Confirm(ctx); err != nil {
		return fmt.Errorf("catalog: %w", err)
	}
	return nil
}
