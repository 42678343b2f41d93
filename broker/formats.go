package broker

import (
	"context"

	"go.uber.org/zap"
)

// allRead returns nil if every node of the cluster can read a format (cluster.FormatConsumers and others). Otherwise the error names the node
// to upgrade. Everything that writes data or sends requests that older versions do not know must call it before. It never blocks, and once
// the cluster uses the format it only compares two numbers.
//
// The first use makes the catalog keep out nodes that are too old. Until then any node can go back to the version before.
func (n *Node) allRead(format int) error {
	state := n.catalog.State()
	if state.Uses(format) {
		return nil
	}
	if err := state.AllRead(format); err != nil {
		return err
	}
	if n.usingFormat.CompareAndSwap(false, true) && !n.requests.Go(func() { n.useFormat(format) }) {
		n.usingFormat.Store(false)
	}
	return nil
}

func (n *Node) useFormat(format int) {
	defer n.usingFormat.Store(false)
	ctx, cancel := context.WithTimeout(n.ctx, requestTimeout)
	defer cancel()
	if err := n.catalog.Use(ctx, format); err != nil && ctx.Err() == nil {
		n.log.Warn("the catalog does not know yet that the cluster uses new functions; the node tries again with their next use", zap.Int("format", format), zap.Error(err))
	}
}
