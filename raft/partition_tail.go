package raft

import "github.com/tidewire/tidewire/storage"

// Tail returns the offset after the last record that is committed, or that this leader has accepted.
func (p *Partition) Tail() storage.Offset {
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(p.tail, p.state.end)
}
