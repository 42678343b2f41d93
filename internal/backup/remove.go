package backup

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/backup/objects"
)

const (
	// parallelDeletes is how many objects Remove deletes at once.
	parallelDeletes = 16
	// partNameSlashes is the number of slashes in the name of a part. Remove leaves other objects alone.
	partNameSlashes = 4
)

// Remove deletes the backups with these ids, and all parts that no remaining backup needs, including those of
// interrupted backups. It returns the size of those parts. The caller must hold the repository's lock.
//
// It first deletes the manifests. So if it is interrupted, no backup is damaged, and the next call deletes the rest.
func Remove(ctx context.Context, store objects.Store, ids ...string) (bytes int64, err error) {
	all, err := IDs(ctx, store)
	if err != nil {
		return 0, err
	}
	needed := map[string]bool{}
	for _, id := range all {
		if slices.Contains(ids, id) {
			continue
		}
		m, err := Load(ctx, store, id)
		if err != nil {
			return 0, fmt.Errorf(
				"nothing was removed, because backup %s cannot be read, and may need the same records: %w", id, err)
		}
		for _, p := range m.allParts() {
			needed[p.name()] = true
		}
	}
	for _, id := range ids {
		if err := store.Delete(ctx, manifestPrefix+id+".json"); err != nil {
			return 0, err
		}
	}
	var unneeded []objects.Info
	for _, prefix := range []string{recordsPrefix, sourcesPrefix} {
		for info, err := range store.List(ctx, prefix, "") {
			if err != nil {
				return 0, err
			}
			if !needed[info.Name] && strings.Count(info.Name, "/") == partNameSlashes {
				unneeded = append(unneeded, info)
				bytes += info.Size
			}
		}
	}
	return bytes, each(ctx, parallelDeletes, unneeded, func(o objects.Info, ctx context.Context) error {
		return store.Delete(ctx, o.Name)
	})
}
