package backup

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/backup/objects"
)

// Remove deletes backups, and the objects that no other backup needs. It also deletes what broken backups have left. The caller holds the lock.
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
			return 0, fmt.Errorf("nothing was removed, because backup %s cannot be read, and may need the same records: %w", id, err)
		}
		for _, p := range m.parts() {
			needed[p.chunk.name(p.prefix)] = true
		}
	}
	for _, id := range ids {
		if err := store.Delete(ctx, manifestPrefix+id+".json"); err != nil {
			return 0, err
		}
	}
	var gone []objects.Info
	for info, err := range store.List(ctx, recordsPrefix, "") {
		if err != nil {
			return 0, err
		}
		if !needed[info.Name] && strings.Count(info.Name, "/") == 4 {
			gone = append(gone, info)
			bytes += info.Size
		}
	}
	return bytes, each(ctx, 16, gone, func(o objects.Info, ctx context.Context) error { return store.Delete(ctx, o.Name) })
}
