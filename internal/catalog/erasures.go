package catalog

import "context"

// erased is the result of a request that has begun an erasure.
type erased struct {
	Ends map[uint32]uint64 `json:"ends"` // by partition
}

// RememberErasure has the catalog remember that a request has begun an erasure, as WithRequest does for other changes.
// ends has the offset from which on each partition keeps its records.
//
// Errors: ErrRequestReused; errors of package raft.
func (c *Catalog) RememberErasure(ctx context.Context, id, digest string, ends map[uint32]uint64) error {
	remembered := &request{ID: id, Digest: digest, Erased: &erased{Ends: ends}}
	_, err := c.propose(ctx, command{Op: opErased, Request: remembered})
	return err
}

// ReplayErasure returns the ends that RememberErasure has stored, or nil.
//
// Errors: ErrRequestReused.
func (c *Catalog) ReplayErasure(id, digest string) (ends map[uint32]uint64, err error) {
	first, err := c.State().replay(&request{ID: id, Digest: digest}, c.cfg.Clock().UnixMilli())
	if first == nil || first.Erased == nil {
		return nil, err
	}
	return first.Erased.Ends, nil
}
