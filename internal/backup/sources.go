package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/internal/sources"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// This file saves and restores sources (package sources). A source that a restored partition lacks can cause a repeat.
// A source that covers a missing record loses that record, which is worse. So if in doubt, a restore leaves the source
// out.

// SourcePage describes an object with sources of a partition.
type SourcePage struct {
	Bytes int64  `json:"bytes"`
	Sum   string `json:"sum"`
}

// sourcePrefix begins the names of the objects with sources of a partition.
func sourcePrefix(cluster string, stream uint64, partition int) string {
	return fmt.Sprintf("%s%s/%d/%d/", sourcesPrefix, cluster, stream, partition)
}

// HasSources reports whether the backup has sources of the stream.
func (s *Stream) HasSources() bool {
	return slices.ContainsFunc(s.Partitions, func(p Partition) bool { return len(p.Sources) > 0 })
}

// sourceParts returns the objects with the sources of a partition.
func (m *Manifest) sourceParts(st *Stream, partition int) (all []part) {
	pages := st.Partitions[partition].Sources
	for i := range pages {
		all = append(all, part{
			stream:    st.Name,
			partition: partition,
			prefix:    sourcePrefix(m.Cluster, st.ID, partition),
			sources:   &pages[i],
		})
	}
	return all
}

// saveSources adds the sources of the partition to the backup. An import may have finished records after the mark, so
// it raises the mark.
func (j *job) saveSources(ctx context.Context) error {
	if j.Sources == nil {
		return nil
	}
	request := &adminv1.SaveSourcesRequest{Id: j.stream.ID, Partition: uint32(j.number)}
	for {
		got, err := j.Sources(ctx, request)
		if err == nil && len(got.Sources) > 0 {
			err = j.putSources(ctx, got.Sources)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", j.where(), err)
		}
		if got.Withheld {
			j.Note(fmt.Sprintf("stream %s has results of consumers that read more subjects than you may: "+
				"after a restore, their unfinished jobs can store results twice", j.stream.Name))
		}
		j.part.End = max(j.part.End, got.EndOffset)
		j.sourcesEnd = j.part.End
		request.PageToken = got.NextPageToken
		if request.PageToken == "" {
			return nil
		}
	}
}

// putSources stores an encoded page, unless the backup has it.
func (j *job) putSources(ctx context.Context, encoded []byte) error {
	sum := sha256.Sum256(encoded)
	page := SourcePage{Bytes: int64(len(encoded)), Sum: sumOf(sum[:])}
	if slices.Contains(j.part.Sources, page) {
		return nil
	}
	j.part.Sources = append(j.part.Sources, page)
	name := sourcePrefix(j.Cluster, j.stream.ID, j.number) + page.Sum
	return j.store.Put(ctx, name, bytes.NewReader(encoded), page.Bytes)
}

// saveLaterSources adds the current sources of the partitions whose marks have risen while the backup read them. It
// then reads the records that those need. It does so only once, because a busy bucket raises its mark with every read.
func (c *creator) saveLaterSources(ctx context.Context, jobs []*job) error {
	if c.Sources == nil {
		return nil
	}
	raised := slices.DeleteFunc(slices.Clone(jobs), func(j *job) bool { return j.part.End == j.sourcesEnd })
	if err := each(ctx, 4*c.Parallel, raised, (*job).saveSources); err != nil {
		return err
	}
	unread := slices.DeleteFunc(raised, func(j *job) bool { return j.from >= j.part.End })
	for _, j := range unread {
		j.toEnd = false
	}
	return c.readAll(ctx, unread)
}

// SourceTarget is the cluster that gets the sources. It repeats calls whose outcome is unknown.
type SourceTarget interface {
	RestoreSources(context.Context, *adminv1.RestoreSourcesRequest) (*adminv1.RestoreSourcesResponse, error)
}

// RestoreSources adds the sources of the backup to a stream whose records Restore has restored. If it leaves some out,
// it calls leftOut with the reason, from several goroutines.
func (r *Restoration) RestoreSources(
	ctx context.Context, store objects.Store, target SourceTarget, leftOut func(why string),
) error {
	// A record from before Until may be missing too, if a later record or ack has removed it.
	removes := r.Stream.KeepLatest > 0 || r.Stream.Consumed
	switch {
	case !r.Stream.HasSources():
		return nil
	case r.Rename != nil: // the key of an import and the tag of a result have the subject
		leftOut("its records have other subjects")
		return nil
	case removes && !r.Until.IsZero() && r.Until.Before(r.Manifest.Ended):
		leftOut("it may have removed records after the time of the restore")
		return nil
	}
	numbers := make([]int, len(r.Stream.Partitions))
	for n := range numbers {
		numbers[n] = n
	}
	return each(ctx, r.Parallel, numbers, func(n int, ctx context.Context) error {
		return r.restoreSourcesOf(ctx, n, store, target, leftOut)
	})
}

// restoreSourcesOf does the work of RestoreSources for a partition.
func (r *Restoration) restoreSourcesOf(
	ctx context.Context, number int, store objects.Store, target SourceTarget, leftOut func(why string),
) error {
	missing := append(slices.Clone(r.Stream.Partitions[number].Lost), Range{First: r.ends[number], End: math.MaxUint64})
	for _, object := range r.Manifest.sourceParts(r.Stream, number) {
		encoded, err := object.read(ctx, store)
		if errors.Is(err, ErrDamaged) { // corrupt sources must not fail the restore of the records
			leftOut(err.Error())
			continue
		}
		if err != nil {
			return err
		}
		page, err := sources.DecodePage(encoded)
		if err != nil { // the checksum is right, so a newer version has written the page
			leftOut(ErrVersion.Error())
			continue
		}
		if trimSources(page, missing) {
			leftOut("it may lack records of finished imports")
		}
		page = slices.DeleteFunc(page, func(s sources.Saved) bool { return s.Empty() })
		if len(page) == 0 {
			continue
		}
		got, err := target.RestoreSources(ctx,
			&adminv1.RestoreSourcesRequest{Id: r.ID, Partition: uint32(number), Sources: page.Encode()})
		if err != nil {
			return err
		}
		if got.LeftOut != "" {
			leftOut(got.LeftOut)
		}
	}
	return nil
}

// trimSources removes from a page what may concern missing records. It reports whether an import has lost its progress.
func trimSources(page sources.Page, missing []Range) (forgot bool) {
	for i, s := range page {
		for _, r := range missing {
			if r.First < s.End {
				page[i] = page[i].Without(r.First, r.End)
			}
		}
		if page[i].Finished < s.Finished {
			forgot = true
		}
	}
	return forgot
}
