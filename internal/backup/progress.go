package backup

// jobProgress is the share of one partition in the Progress of a new backup.
type jobProgress struct {
	reused, copied uint64 // records of earlier backups, and those that this one has read
	done, total    int64  // as last added to Progress
}

// beginProgress makes the first estimate, after reuse.
func (j *job) beginProgress() {
	for _, c := range j.part.Chunks {
		if c.First >= j.part.Start {
			j.reused += c.Records
		}
	}
	j.estimate(j.from)
}

// estimate updates Progress for a job that continues at an offset. The client knows how many offsets were skipped, but
// not where. So the estimate is the lower of two limits: the offsets that follow, and the records that the backup lacks.
func (j *job) estimate(at uint64) {
	p := j.part
	left := p.End - min(max(at, p.Start+p.Skipped+j.reused+j.copied), p.End)
	done, total := int64(j.copied), int64(j.copied+left)
	j.Progress.Total.Add(total - j.total)
	j.Progress.Done.Add(done - j.done)
	j.done, j.total = done, total
}
