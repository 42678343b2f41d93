package catalog

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/internal/record/offsets"
)

// LossCause says how records were lost.
type LossCause string

// The causes of a Loss.
const (
	LostToCorruption      LossCause = "corruption" // no replica has a good copy
	LostInRecovery        LossCause = "partition-recovery"
	LostInClusterRecovery LossCause = "cluster-recovery"
	LostWithDisk          LossCause = "replaced-disk"     // it had the only replica
	LostAtSource          LossCause = "source-recovery"   // of a backup or a mirror
	LostCorruptAtSource   LossCause = "source-corruption" // before the backup from which the stream was restored
)

// Loss is the offsets [Start, End) of a partition, whose records are lost. They are never used again.
type Loss struct {
	Start     uint64    `json:"start"`
	End       uint64    `json:"end"`
	Cause     LossCause `json:"cause"`
	At        int64     `json:"at,omitempty"`        // when the catalog learned of it, Unix ms
	Partly    bool      `json:"partly,omitempty"`    // several losses were merged, and there are good records between them
	Dismissed bool      `json:"dismissed,omitempty"` // by an operator
}

// Skipped reports whether a recovery or a restore has skipped the offsets. Nobody knows how many of them had records.
func (l Loss) Skipped() bool { return l.Cause != LostToCorruption }

// LossOf returns the loss that includes all offsets of [start, end), or nil.
func (p *Partition) LossOf(start, end uint64) *Loss {
	includes := func(l Loss) bool { return l.Start <= start && end <= l.End }
	if i := slices.IndexFunc(p.Losses, includes); i >= 0 {
		return &p.Losses[i]
	}
	return nil
}

// Skipped returns the offsets that recoveries have skipped, including those of dismissed losses.
func (p *Partition) Skipped() offsets.Skipped {
	var all offsets.Set
	for _, l := range p.Losses {
		if l.Skipped() {
			all.Append(offsets.Range{Start: l.Start, End: l.End})
		}
	}
	return offsets.Skipped(all)
}

// Span returns the number of offsets in [start, end) that no recovery has skipped.
func (p *Partition) Span(start, end uint64) uint64 { return p.Skipped().Records(start, end) }

// SkippedIn returns the number of offsets in [start, end) that Span leaves out.
func (p *Partition) SkippedIn(start, end uint64) uint64 {
	return end - min(start, end) - p.Span(start, end)
}

// NoteCorruption records that no replica has a good copy of the offsets [start, end).
//
// Errors: ErrUnknownStream; *NodeError with ErrUnsupported if a node is too old; errors of package raft.
func (c *Catalog) NoteCorruption(ctx context.Context, group, start, end uint64) error {
	_, err := c.propose(ctx, command{Op: opNoteLoss, Group: group, Losses: []Loss{{Start: start, End: end}}})
	return err
}

// NoteCopiedGap is called before a restore or a mirror leaves the offsets [start, end) free. If they look like the gap
// of a recovery, it records them as a dismissed loss. It returns the errors of NoteCorruption.
func (c *Catalog) NoteCopiedGap(ctx context.Context, group, start, end uint64) error {
	const longest = 1 << 48 // a partition refuses more at once
	if !offsets.LooksSkipped(start, end) || end-start > longest {
		return nil
	}
	loss := Loss{Start: start, End: end, Cause: LostAtSource, Dismissed: true}
	_, err := c.propose(ctx, command{Op: opNoteLoss, Group: group, Losses: []Loss{loss}})
	return err
}

// ReportCopiedLoss records offsets that a restore has left free as a loss that is not dismissed.
//
// Errors: ErrUnsupported if the partition has too many losses; those of NoteCorruption.
func (c *Catalog) ReportCopiedLoss(ctx context.Context, group, start, end uint64) error {
	loss := Loss{Start: start, End: end, Cause: LostAtSource}
	_, err := c.propose(ctx, command{Op: opNoteLoss, Group: group, Losses: []Loss{loss}})
	return err
}

// DismissLosses marks the losses with exactly these offsets as dismissed.
//
// Errors: ErrChanged if the partition has no such loss; those of NoteCorruption.
func (c *Catalog) DismissLosses(ctx context.Context, group uint64, losses []Loss) error {
	_, err := c.propose(ctx, command{Op: opDismissLoss, Group: group, Losses: losses})
	return err
}

// editPartition returns a copy of the state in which edit has changed the partition of a group. If edit fails, nothing
// changes.
func (s *State) editPartition(group uint64, edit func(*Stream, *Partition) error) (*State, error) {
	err := unknownGroup(group)
	next := s.editPartitions(func(st *Stream, p *Partition) bool {
		if p.Group != group {
			return false
		}
		err = edit(st, p)
		return err == nil
	})
	return next, err
}

// maxLosses is how many corrupt ranges of a partition the catalog tells apart.
const maxLosses = 32

func noteLoss(s *State, cmd *command) (*State, error) {
	return s.editPartition(cmd.Group, func(st *Stream, p *Partition) error {
		for _, l := range cmd.Losses {
			switch {
			case l.Start >= l.End: // empty
			case l.Cause == LostAtSource && !l.Dismissed:
				// From ReportCopiedLoss. This case comes before the check for known losses, because NoteCopiedGap may
				// have stored the same offsets as dismissed, and the report must replace that entry.
				if !p.addCopied(Loss{Start: l.Start, End: l.End, Cause: l.Cause, At: cmd.Now}) {
					detail := fmt.Sprintf("a partition takes at most %d losses from a backup", maxCopiedLosses)
					return &StreamError{Stream: st.Name, Detail: detail, reason: ErrUnsupported}
				}
			case p.LossOf(l.Start, l.End) != nil: // already known
			case l.Cause == LostAtSource:
				// From NoteCopiedGap. The gap is only a guess, so it is left out if the list is full.
				if len(p.Losses) < maxLosses {
					p.addSkipped(Loss{Start: l.Start, End: l.End, Cause: l.Cause, At: cmd.Now, Dismissed: true})
				}
			default:
				// From NoteCorruption.
				p.addCorruption(Loss{Start: l.Start, End: l.End, Cause: LostToCorruption, At: cmd.Now})
			}
		}
		return nil
	})
}

// addCorruption adds a loss, and merges it with the corrupt ranges that it touches. If the partition has maxLosses of
// them, it also merges it with the nearest one.
func (p *Partition) addCorruption(l Loss) {
	// distance is the number of offsets between l and o. It is 0 if they touch or overlap.
	distance := func(o Loss) uint64 { return max(l.Start, o.Start) - min(l.End, o.End, max(l.Start, o.Start)) }
	corrupt := slices.DeleteFunc(slices.Clone(p.Losses), Loss.Skipped)
	slices.SortStableFunc(corrupt, func(a, b Loss) int { return cmp.Compare(distance(a), distance(b)) })
	for len(corrupt) > 0 {
		// Merge the nearest ranges into l: those that it touches, and more while the list has no room for l.
		touches := distance(corrupt[0]) == 0
		if !touches && len(corrupt) < maxLosses {
			break
		}
		o := corrupt[0]
		l.Partly = l.Partly || o.Partly || distance(o) > 0
		l.Start = min(l.Start, o.Start)
		l.End = max(l.End, o.End)
		corrupt = corrupt[1:]
	}
	skipped := slices.DeleteFunc(slices.Clone(p.Losses), func(o Loss) bool { return !o.Skipped() })
	p.Losses = sortedLosses(slices.Concat(skipped, corrupt, []Loss{l}))
}

// maxCopiedLosses is how many losses a restore can give a partition. Merging them would hide the records in between.
const maxCopiedLosses = 256

// addCopied adds a loss from a backup, and merges it with the skipped ranges that it overlaps. It returns false if the
// partition has too many losses.
func (p *Partition) addCopied(l Loss) bool {
	var others []Loss
	for _, o := range p.Losses {
		if o.Skipped() && o.Start < l.End && l.Start < o.End {
			l.Start = min(l.Start, o.Start)
			l.End = max(l.End, o.End)
		} else {
			others = append(others, o)
		}
	}
	if len(others) >= maxCopiedLosses {
		return false
	}
	// A backup stores only the offsets of a loss. A range that is not the gap of a recovery was corrupt.
	if !offsets.LooksSkipped(l.Start, l.End) {
		l.Cause = LostCorruptAtSource
	}
	p.Losses = sortedLosses(append(others, l))
	return true
}

// addSkipped adds the offsets that a recovery has skipped. They replace the losses after the end of the survivor.
func (p *Partition) addSkipped(l Loss) {
	var before []Loss
	for _, o := range p.Losses {
		o.End = min(o.End, l.Start)
		if o.Start < o.End {
			before = append(before, o)
		}
	}
	p.Losses = append(before, l)
}

func sortedLosses(all []Loss) []Loss {
	slices.SortStableFunc(all, func(a, b Loss) int { return cmp.Compare(a.Start, b.Start) })
	return all
}

func dismissLoss(s *State, cmd *command) (*State, error) {
	return s.editPartition(cmd.Group, func(st *Stream, p *Partition) error {
		p.Losses = slices.Clone(p.Losses)
		for _, l := range cmd.Losses {
			i := slices.IndexFunc(p.Losses, func(o Loss) bool { return o.Start == l.Start && o.End == l.End })
			if i < 0 {
				detail := fmt.Sprintf("the partition has no loss of the offsets [%d, %d): list its losses again",
					l.Start, l.End)
				return &StreamError{Stream: st.Name, Detail: detail, reason: ErrChanged}
			}
			p.Losses[i].Dismissed = true
		}
		return nil
	})
}
