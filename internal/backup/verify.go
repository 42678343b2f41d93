package backup

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"sync"

	"github.com/tidewire/tidewire/internal/backup/objects"
)

// Fault is a part of a backup that is missing or was changed.
type Fault struct {
	Stream    string `json:"stream" doc:"name of the stream"`
	Partition int    `json:"partition" doc:"number of the partition"`
	First     uint64 `json:"first" doc:"first offset of the part"`
	End       uint64 `json:"end" doc:"offset after the last one of the part"`
	Object    string `json:"object" doc:"name of the object in the repository"`
	Why       string `json:"why" doc:"what is wrong with it"`
}

func (f *Fault) Error() string {
	return fmt.Sprintf("stream %s, partition %d, offsets %d to %d: %s is %s",
		f.Stream, f.Partition, f.First, f.End-1, f.Object, f.Why)
}

func (f *Fault) Unwrap() error { return ErrDamaged }

// part is one chunk of records in a backup, with the partition that it belongs to.
type part struct {
	stream    string
	partition int
	prefix    string
	chunk     *Chunk
}

func (p *part) fault(why string) *Fault {
	return &Fault{
		Stream:    p.stream,
		Partition: p.partition,
		First:     p.chunk.First,
		End:       p.chunk.End,
		Object:    p.chunk.name(p.prefix),
		Why:       why,
	}
}

// parts returns all objects with records of a backup.
func (m *Manifest) parts() (all []part) {
	for i := range m.Streams {
		st := &m.Streams[i]
		for n := range st.Partitions {
			for k := range st.Partitions[n].Chunks {
				all = append(all, part{
					stream:    st.Name,
					partition: n,
					prefix:    partitionPrefix(m.Cluster, st.ID, n),
					chunk:     &st.Partitions[n].Chunks[k],
				})
			}
		}
	}
	return all
}

// parallelChecksums is how many objects Verify reads at once.
const parallelChecksums = 8

// Verify looks for parts of a backup that are missing or were changed. It reads every byte, unless quick is set:
// then it only checks that each part exists and has the right size. progress counts bytes, and may be nil.
func (m *Manifest) Verify(
	ctx context.Context, store objects.Store, quick bool, progress *Progress,
) (faults []Fault, err error) {
	if progress == nil {
		progress = new(Progress)
	}
	parts := m.parts()
	total := int64(0)
	for _, p := range parts {
		total += p.chunk.Bytes
	}
	progress.Total.Store(total)
	var mu sync.Mutex
	addFault := func(p *part, why string) {
		mu.Lock()
		defer mu.Unlock()
		faults = append(faults, *p.fault(why))
	}
	sizes := map[string]int64{}
	for i := range m.Streams {
		for n := range m.Streams[i].Partitions {
			if len(m.Streams[i].Partitions[n].Chunks) == 0 {
				continue
			}
			listed, err := sizesOf(ctx, store, partitionPrefix(m.Cluster, m.Streams[i].ID, n))
			if err != nil {
				return nil, err
			}
			maps.Copy(sizes, listed)
		}
	}
	var rightSize []*part
	for i := range parts {
		p := &parts[i]
		switch size, ok := sizes[p.chunk.name(p.prefix)]; {
		case !ok:
			addFault(p, "missing")
		case size != p.chunk.Bytes:
			addFault(p, fmt.Sprintf("changed: it has %d bytes, not %d", size, p.chunk.Bytes))
		default:
			rightSize = append(rightSize, p)
		}
	}
	if quick {
		return faults, nil
	}
	return faults, each(ctx, parallelChecksums, rightSize, func(p *part, ctx context.Context) error {
		hash := sha256.New()
		err := func() error {
			r, err := store.Get(ctx, p.chunk.name(p.prefix), 0, -1)
			if err != nil {
				return err
			}
			defer r.Close()
			_, err = io.Copy(io.MultiWriter(hash, counter{progress}), r)
			return err
		}()
		switch {
		case errors.Is(err, objects.ErrNotFound):
			addFault(p, "missing")
		case err != nil:
			return err
		case sumOf(hash.Sum(nil)) != p.chunk.Sum:
			addFault(p, "changed: its checksum is wrong")
		}
		return nil
	})
}

// sizesOf returns the sizes of the objects whose names begin with prefix, by name.
func sizesOf(ctx context.Context, store objects.Store, prefix string) (map[string]int64, error) {
	sizes := map[string]int64{}
	for info, err := range store.List(ctx, prefix, "") {
		if err != nil {
			return nil, err
		}
		sizes[info.Name] = info.Size
	}
	return sizes, nil
}

// counter counts the bytes that are written to it.
type counter struct{ progress *Progress }

func (c counter) Write(b []byte) (int, error) {
	c.progress.Done.Add(int64(len(b)))
	return len(b), nil
}
