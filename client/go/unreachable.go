package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
)

// ErrUnreachable means that the client finds the leader of a partition at no address. The client keeps trying, so this
// error only comes together with that of a context whose deadline has passed, or from Client.Unreachable.
var ErrUnreachable = errors.New("the client cannot reach a leader")

// noteUnreachable records that a search for a node has failed.
func (c *Client) noteUnreachable(node uint64, why error) {
	c.mu.Lock()
	if c.conns[node] != nil {
		c.mu.Unlock()
		return
	}
	c.avoidLocked(node)
	p := c.penalties[node]
	first := p.unreachable == nil
	p.unreachable = why
	c.penalties[node] = p
	c.mu.Unlock()
	if first {
		c.cfg.logger.Warn("no address leads to a node", "node", node, "error", why)
	}
}

// Unreachable returns an ErrUnreachable if the client has failed to connect to the leader of any partition in the last
// seconds, and otherwise nil. The error names the addresses that were tried. Use it to explain why acks do not come.
//
// If the reason is that nodes refuse the client, as after the expiry of its token, the error has that refusal instead,
// and also matches ErrAuth.
func (c *Client) Unreachable() error {
	if why := c.tokenRefusal.Load(); why != nil {
		return fmt.Errorf("%w: %w", ErrUnreachable, *why)
	}
	c.mu.Lock()
	penalties := maps.Clone(c.penalties)
	c.mu.Unlock()
	for _, node := range slices.Sorted(maps.Keys(penalties)) {
		if p := penalties[node]; p.unreachable != nil && time.Since(p.since) < maxRefusalAge && c.topology.leads(node) {
			if errors.Is(p.unreachable, ErrAuth) { // the address is right
				return fmt.Errorf("%w: node %d: %w", ErrUnreachable, node, p.unreachable)
			}
			return fmt.Errorf("%w: node %d (%s). It was not found through %s either. If the node runs, give the client "+
				"an address of each node, or set advertise-external on each node to an address that the client reaches",
				ErrUnreachable, node, prose.Unprefixed(p.unreachable, "tidewire"), strings.Join(c.addresses, ","))
		}
	}
	return nil
}

// cause returns why ctx has ended. After a deadline, it adds a refused token, or a leader that the client cannot reach.
func (c *Client) cause(ctx context.Context) error {
	err := c.withRefusal(context.Cause(ctx))
	if errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, ErrAuth) {
		if why := c.Unreachable(); why != nil {
			return fmt.Errorf("%w: %w", err, why)
		}
	}
	return err
}

// leads reports whether a node leads any partition, as far as the client knows.
func (t *topology) leads(node uint64) bool {
	for _, at := range t.matchingPlaces(">") {
		if at.leader == node {
			return true
		}
	}
	return false
}
