//go:build sim

package sim

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"strconv"
	"time"

	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/internal/testing/crashfs"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// eraseWork erases key 0 again and again. All other keys must stay. Each erasure must end, and then no disk may have
// its records.
func (r *trial) eraseWork() {
	r.create(&adminv1.Stream{Name: "people", Partitions: 1})
	acked, erasedBelow := r.produce("people", 1), uint64(0)
	erased := func(offset uint64) bool { return offset%keys == 0 && offset < erasedBelow }
	ended := func() error { return r.admin(pick(r.machines...), erasuresEnded) }
	r.goWriter("the erasures", func() {
		for r.pause(8 * time.Second) {
			if end := uint64(len(acked)); r.admin(pick(r.machines...), eraseKey) == nil {
				erasedBelow = end
				r.counts["erasures"]++
				if pick(true, true, false) && within(3*time.Second, ended) == nil { // or the next one may overlap
					r.searchDisks(erased)
				}
			}
		}
	})
	r.finally(func() {
		maps.DeleteFunc(acked, func(_ string, at place) bool { return at.offset%keys == 0 })
		for _, at := range r.checkStored("people", 1, acked) {
			if erased(at.offset) {
				r.fail("leaked", "offset %d is readable after an erasure below %d", at.offset, erasedBelow)
			}
		}
		r.await("erasure", patience, ended)
		if found := r.searchDisks(erased); found < len(acked) {
			r.fail("search", "it finds only %d of the %d records that stay, so it proves nothing", found, len(acked))
		}
	})
}

func eraseKey(ctx context.Context, c *grpc.ClientConn) error {
	_, err := adminv1.NewStreamServiceClient(c).EraseRecords(ctx, &adminv1.EraseRecordsRequest{
		Name: "people", Key: []byte("0"), Before: &adminv1.EraseRecordsRequest_Next{Next: true}})
	return err
}

func erasuresEnded(ctx context.Context, c *grpc.ClientConn) error {
	left, err := adminv1.NewStreamServiceClient(c).ListErasures(ctx, &adminv1.ListErasuresRequest{Name: "people"})
	if len(left.GetErasures())+len(left.GetUnknownPartitions()) > 0 {
		return fmt.Errorf("not ended: %v", left)
	}
	return err
}

// personID matches the start of a value. Its number is the offset of the record.
var personID = regexp.MustCompile(`people#(\d+) x`)

// searchDisks fails if any file has an erased record, now or after a power cut. It returns how many records it has seen.
func (r *trial) searchDisks(erased func(offset uint64) bool) (found int) {
	r.counts["searches"]++
	for _, m := range r.machines {
		if m == r.victim && r.keepCut != nil && !m.replace {
			continue // no erasure reaches an old copy of a disk
		}
		for _, files := range []*crashfs.FS{m.disk.Files(), m.disk.Files().Image(0)} {
			for _, name := range files.Files() {
				for _, match := range personID.FindAllSubmatch(files.ReadFile(name), -1) {
					found++
					if offset := must(strconv.ParseUint(string(match[1]), 10, 64)); erased(offset) {
						r.fail("remains", "%s of node %d has offset %d after its erasure has ended (only after a power cut: %t)",
							name, m.id, offset, files != m.disk.Files())
					}
				}
			}
		}
	}
	return found
}
