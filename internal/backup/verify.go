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
	Sources   bool   `json:"sources,omitempty" doc:"the part has sources and no records, so it has no offsets"`
	Object    string `json:"object" doc:"name of the object in the repository"`
	Why       string `json:"why" doc:"what is wrong with it"`
}

func (f *Fault) Error() string {
	if f.Sources {
		return fmt.Sprintf("stream %s, partition %d, sources: %s is %s", f.Stream, f.Partition, f.Object, f.Why)
	}
	return fmt.Sprintf("stream %s, partition %d, offsets %d to %d: %s is %s",
		f.Stream, f.Partition, f.First, f.End-1, f.Object, f.Why)
}

func (f *Fault) Unwrap() error { return ErrDamaged }

// part is one object of a backup, with the partition that it belongs to. It has either a chunk or sources.
type part struct {
	stream    string
	partition int
	prefix    string
	chunk     *Chunk
	sources   *SourcePage
}

// name returns the name of the object.
func (p *part) name() string {
	if p.sources != nil {
		return p.prefix + p.sources.Sum
	}
	return p.chunk.name(p.prefix)
}

func (p *part) size() int64 {
	if p.sources != nil {
		return p.sources.Bytes
	}
	return p.chunk.Bytes
}

func (p *part) sum() string {
	if p.sources != nil {
		return p.sources.Sum
	}
	return p.chunk.Sum
}

func (p *part) fault(why string) *Fault {
	f := &Fault{Stream: p.stream, Partition: p.partition, Sources: p.sources != nil, Object: p.name(), Why: why}
	if p.chunk != nil {
		f.First = p.chunk.First
		f.End = p.chunk.End
	}
	return f
}

// read returns the bytes of the object. The error is a *Fault if it is missing or was changed.
func (p *part) read(ctx context.Context, store objects.Store) ([]byte, error) {
	r, err := store.Get(ctx, p.name(), 0, p.size()+1) // one more byte shows that it has grown
	if errors.Is(err, objects.ErrNotFound) {
		return nil, p.fault("missing")
	}
	if err != nil {
		return nil, err
	}
	defer r.Close()
	b, err := io.ReadAll(r)
	if err != nil {
		return nil, err
	}
	if sum := sha256.Sum256(b); sumOf(sum[:]) != p.sum() {
		return nil, p.fault("changed: its checksum is wrong")
	}
	return b, nil
}

// allParts returns all objects of a backup: those with records, and those with sources.
func (m *Manifest) allParts() []part {
	all := m.parts()
	for i := range m.Streams {
		for n := range m.Streams[i].Partitions {
			all = append(all, m.sourceParts(&m.Streams[i], n)...)
		}
	}
	return all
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
	parts := m.allParts()
	total := int64(0)
	for _, p := range parts {
		total += p.size()
	}
	progress.Total.Store(total)
	var mu sync.Mutex
	addFault := func(p *part, why string) {
		mu.Lock()
		defer mu.Unlock()
		faults = append(faults, *p.fault(why))
	}
	sizes := map[string]int64{}
	for i, p := range parts {
		if i > 0 && p.prefix == parts[i-1].prefix {
			continue
		}
		listed, err := sizesOf(ctx, store, p.prefix)
		if err != nil {
			return nil, err
		}
		maps.Copy(sizes, listed)
	}
	var rightSize []*part
	for i := range parts {
		p := &parts[i]
		switch size, ok := sizes[p.name()]; {
		case !ok:
			addFault(p, "missing")
		case size != p.size():
			addFault(p, fmt.Sprintf("changed: it has %d bytes, not %d", size, p.size()))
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
			r, err := store.Get(ctx, p.name(), 0, -1)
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
		case sumOf(hash.Sum(nil)) != p.sum():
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
