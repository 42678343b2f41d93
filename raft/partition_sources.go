package raft

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/internal/sources"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft/internal/entryfmt"
	"github.com/tidewire/tidewire/storage"
)

// A record may name its source, so that the partition recognises a repetition at any time (package sources). This file
// checks and stores such records. partition_inputs.go has what the leader learns from the consumers' partitions.

const (
	// maxEntrySources is about how many sources one entry may have, so that finding one among them never takes long.
	maxEntrySources = 4 * wire.MaxSources
	// releaseEvery is after how many records with a source the leader calls PartitionConfig.SourcesDue.
	releaseEvery = 1 << 15
)

// These errors are the reasons of a SourceError.
var (
	// ErrSourceFinished: the work from which the records come is finished.
	ErrSourceFinished = errors.New("raft: the work is finished")
	// ErrSourceConflict: the import has stored other records with these sequences.
	ErrSourceConflict = errors.New("raft: the import has stored other records")
	// ErrSourceFull: the partition has too many records of unfinished work.
	ErrSourceFull = errors.New("raft: too much unfinished work")
	// ErrSourceSilent: the partition cannot tell whether the records are new, because their input does not answer.
	ErrSourceSilent = errors.New("raft: the input does not answer")
)

// SourceError refuses some records of a batch because of their sources. Nothing was written, and the batch was not
// stored before.
type SourceError struct {
	Records  []uint32    // their positions in the batch, ascending
	Source   sources.Key // of the first one
	Sequence uint64      // of the first one
	Limit    int         // with ErrSourceFull
	reason   error
}

func (e *SourceError) Error() string {
	return fmt.Sprintf("%v: sequence %d of %v", e.reason, e.Sequence, e.Source)
}
func (e *SourceError) Unwrap() error { return e.reason }

// with returns e with one more record. e may be nil.
func (e *SourceError) with(reason error, r *sourced) *SourceError {
	if e == nil {
		e = &SourceError{Source: r.ref.Key, Sequence: r.sequence, reason: reason}
	}
	e.Records = append(e.Records, r.index)
	return e
}

// sourced is a record with a source in the batch that Enqueue checks.
type sourced struct {
	index         uint32 // in the batch
	ref           *sources.Ref
	sequence, tag uint64
	verdict       sources.Verdict
	offset        storage.Offset // with sources.Stored and sources.Moved
}

// checkSourcesLocked returns the records of a batch that have a source, with their verdicts. refs is Pending.Sources.
// The result is valid until the next call.
func (p *Partition) checkSourcesLocked(c *wire.Conditions, refs []sources.Ref) []sourced {
	if len(refs) == 0 {
		return nil
	}
	all := slices.Grow(p.inputs.checked[:0], len(c.Origins))
	for i, o := range c.Origins {
		if o.Source == 0 || refs[o.Source-1] == (sources.Ref{}) {
			continue
		}
		r := sourced{index: uint32(i), ref: &refs[o.Source-1], sequence: o.Sequence, tag: o.Tag}
		verdict, offset := p.state.sources.Check(r.ref, r.sequence, r.tag)
		if verdict == sources.Moved && p.inputs.noted[r.ref.Key] != nil {
			verdict = p.inputs.noted[r.ref.Key].Decide(r.ref, r.sequence)
		}
		r.verdict = verdict
		r.offset = storage.Offset(offset)
		if verdict == sources.Stored && p.cfg.Lost != nil && p.cfg.Lost(r.offset) {
			r.verdict = sources.New
		}
		all = append(all, r)
	}
	p.inputs.checked = all
	return all
}

// repeatedLocked returns an error if records of a batch must not be stored again, by their sources or their ids. An
// import's verdict comes first, because another input under its name has the same ids.
func (p *Partition) repeatedLocked(pend *Pending, c *wire.Conditions, records []sourced) error {
	var conflict, finished *SourceError
	for i := range records {
		switch r := &records[i]; r.verdict {
		case sources.Conflict:
			conflict = conflict.with(ErrSourceConflict, r)
		case sources.Finished:
			finished = finished.with(ErrSourceFinished, r)
		}
	}
	if refusal := cmp.Or(conflict, finished); refusal != nil {
		return refusal
	}
	return p.duplicatesLocked(c.IDs, pend.Window, records)
}

// roomForSourcesLocked returns an error if records of a batch exceed a limit of their source.
func (p *Partition) roomForSourcesLocked(refs []sources.Ref, records []sourced) error {
	for _, ref := range refs {
		limit := p.state.sources.Limit(ref.Key)
		if limit == 0 {
			continue
		}
		var refusal *SourceError
		for i := range records {
			if r := &records[i]; *r.ref == ref {
				refusal = refusal.with(ErrSourceFull, r)
			}
		}
		if refusal != nil {
			refusal.Limit = limit
			return refusal
		}
	}
	return nil
}

// addMarks notes the origins of a batch whose first record is the next one of the entry.
func (o *outgoing) addMarks(records []sourced) {
	var last *sources.Ref
	var index uint32
	o.marks.Records = slices.Grow(o.marks.Records, len(records))
	for _, r := range records {
		if r.ref != last {
			last = r.ref
			index = o.marks.Index(r.ref)
		}
		mark := sources.Mark{Record: uint32(o.records) + r.index, Source: index, Sequence: r.sequence, Tag: r.tag}
		o.marks.Records = append(o.marks.Records, mark)
	}
}

// applyMarksLocked pins the records of an entry of KindSources.
func (p *Partition) applyMarksLocked(e storage.Entry, marks *sources.Marks) {
	p.state.sources.Store(marks, uint64(e.Base))
	p.inputs.pinned += len(marks.Records)
	if p.inputs.pinned >= releaseEvery && p.term != 0 {
		p.inputs.pinned = 0
		p.cfg.SourcesDue()
	}
}

// applySourceCommands applies an entry of KindSourceCommands.
func (p *Partition) applySourceCommands(commands []byte) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.state.sources.Apply(commands)
}

// ChangeSources replicates commands of package sources, and returns when they are applied. Only a cluster whose nodes
// all know sources may call it. The errors are those of Control.
func (p *Partition) ChangeSources(commands ...[]byte) error {
	const freesSpace = false
	for len(commands) > 0 {
		n := 1
		size := len(commands[0])
		for ; n < len(commands) && size+len(commands[n]) <= MaxEntryBytes; n++ {
			size += len(commands[n])
		}
		if err := p.control(entryfmt.EncodeSourceCommands(slices.Concat(commands[:n]...)), freesSpace); err != nil {
			return err
		}
		commands = commands[n:]
	}
	return nil
}

// ReadSources calls read with the sources that this replica has applied. read must not block, change the table or keep it.
func (p *Partition) ReadSources(read func(*sources.Table)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	read(&p.state.sources)
}

// SourcesPage returns what sources.Table.Page does, and the offset after the records that this replica has applied.
func (p *Partition) SourcesPage(after *sources.Saved) (page sources.Page, more bool, end storage.Offset) {
	p.mu.Lock()
	defer p.mu.Unlock()
	page, more = p.state.sources.Page(after)
	return page, more, p.state.end
}

// Pins returns what sources.Table.Pins does.
func (p *Partition) Pins() (ofConsumers, ofImports int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.state.sources.Pins()
}
