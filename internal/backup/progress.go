package backup

// jobProgress is the share of one partition in the Progress of a new backup.
type jobProgress struct {
	reused      uint64 // records taken over from earlier backups
	copied      uint64 // records that this backup has read
	done, total int64  // what this job has added to Progress.Done and Progress.Total so far
}

// beginProgress counts the records in the chunks that the job reuses, and makes the first estimate.
func (j *job) beginProgress() {
	for _, c := range j.part.Chunks {
		if c.First >= j.part.Start {
			j.reused += c.Records
		}
	}
	j.estimate(j.from)
}

// estimate updates Progress for a job that continues at offset at. The client knows how many offsets of the
// partition have no record, but not which. So it estimates the remaining records as the lower of two bounds: the
// offsets after at, and the partition's records that the backup does not have yet.
func (j *job) estimate(at uint64) {
	p := j.part
	accountedFor := p.Start + p.Skipped + j.reused + j.copied
	remaining := p.End - min(max(at, accountedFor), p.End)
	done := int64(j.copied)
	total := int64(j.copied + remaining)
	j.Progress.Total.Add(total - j.total)
	j.Progress.Done.Add(done - j.done)
	j.done, j.total = done, total
}
