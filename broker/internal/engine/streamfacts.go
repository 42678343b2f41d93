package engine

import (
	"context"
	"path"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
)

// PartitionsOf describes the partitions of these streams, by the id of the stream. The streams must not be deleted. It
// asks each other node once.
func (en *Engine) PartitionsOf(streams []*catalog.Stream) map[uint64][]api.Partition {
	ctx, cancel := context.WithTimeout(en.Ctx, peer.StatusTime)
	defer cancel()
	replicas := en.replicas
	const confirm = false
	states := replicas.LookAt(ctx, streams, confirm)
	all := make(map[uint64][]api.Partition)
	for _, st := range streams {
		for i, info := range replicas.Describe(st, states).Partitions {
			if info.Epoch == 0 { // no replica has answered: the leader is only the node that a client should ask
				info.Leader = 0
			}
			group := st.Partitions[i].Group
			state, asked := states[group]
			p := replicas.Partitions.Group(group)
			if !asked && p != nil && info.Epoch != 0 { // no other node was asked, so the local replica tells
				state.Gapless = p.Gapless()
			}
			all[st.ID] = append(all[st.ID], api.Partition{PartitionInfo: info, Gapless: state.Gapless})
		}
	}
	return all
}

// ArchivedBytes returns how many bytes each partition of a stream has in object storage.
func (en *Engine) ArchivedBytes(st *catalog.Stream) []uint64 {
	ctx, cancel := context.WithTimeout(en.Ctx, peer.StatusTime)
	defer cancel()
	if st.Deleted != 0 { // its partitions do not run
		return en.replicas.ListedBytes(ctx, st)
	}
	const confirm = false
	states := en.replicas.LookAt(ctx, []*catalog.Stream{st}, confirm)
	sizes := make([]uint64, len(st.Partitions))
	for i := range st.Partitions {
		sizes[i] = states[st.Partitions[i].Group].Moved // the bytes that have moved to object storage
		if p := en.replicas.Partitions.Get(replica.Key{Stream: st.ID, Number: uint32(i)}); p != nil {
			sizes[i] = uint64(p.Tier.State().Bytes())
		}
	}
	return sizes
}

// DeletedBytes returns the size of a deleted stream's files on this node. It reads the disk. A file that is removed
// meanwhile, for example by a purge, counts as 0.
func (en *Engine) DeletedBytes(st *catalog.Stream) (total uint64) {
	for _, p := range st.Partitions {
		dir := disk.PartitionDir(p.Group)
		names, _ := en.disk.Data.Fs.List(dir)
		for _, name := range names {
			if size, err := en.disk.Data.Fs.Size(path.Join(dir, name)); err == nil {
				total += uint64(size)
			}
		}
	}
	return total
}
