package mirror

import (
	"context"
	"errors"
	"slices"

	"github.com/tidewire/tidewire/internal/auth/bearer"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Promotion is the result of Promote.
type Promotion struct {
	Missing  uint64 // offsets that the source has beyond the end of the target; some may have no record
	CountErr error  // why Missing could not be counted; nil if it is valid
	Sealed   bool   // the target was sealed, as its source is
	// OversizeLocation is where the mirror has saved the records that no stream can store. It is empty if there are none.
	OversizeLocation string
}

var errNoSource = errors.New("no source was given")

// CatchUp copies a last round before a promotion, and tells the user what the target will lack. m.Source may be nil.
//
// If the source cannot be asked, unreachableErr says why. err is any other failure: the source may then have records
// that another attempt can copy.
func (m *Mirror) CatchUp(ctx context.Context) (unreachableErr, err error) {
	m.note("removals", RemovalsStay)
	if m.targetStream.RemovesFinished == "interest" {
		m.note("interest", "the stream has interest retention: after the promotion, it removes the records "+
			"for which no consumer of the target waits, also those that have used up max_deliver")
	}
	if m.targetStream.RemovesFinished == "workqueue" {
		m.note("workqueue", "the stream is a work queue: "+
			"records that were acked after its oldest unacked one stay at the target until you purge them")
	}
	m.notePayload()
	if m.Source == nil {
		return errNoSource, nil
	}
	_, err = m.Source.Describe(ctx)
	// These errors do not show that the source is down: it may be running, or --from may name the wrong server.
	if isPermanent(err) || errors.Is(err, bearer.ErrLate) || errors.Is(err, errNoStream) {
		return nil, atSource(err)
	}
	if err != nil {
		return atSource(err), nil
	}
	if err := m.Once(ctx); err != nil {
		return nil, err
	}
	return nil, m.compare(ctx)
}

// RemovalsStay is the note that a mirror does not copy deletions.
const RemovalsStay = "records that the source deletes, purges or erases after they were copied stay at the target"

// compare notes how the target differs from the source after a round.
func (m *Mirror) compare(ctx context.Context) error {
	if err := m.checkDropped(ctx); err != nil {
		return err
	}
	ranges, _, err := m.Target.ranges(ctx, m.targetStream)
	if err != nil {
		return atTarget(err)
	}
	for i, r := range m.sourceStream.Ranges {
		if i < len(ranges) && ranges[i].Start < r.Start && !m.sourceStream.Rollups { // otherwise checkDropped has counted
			m.note("start", "the source has removed all records below offset %d of partition %d, "+
				"and the target may still have them; `tidewire stream purge` removes records", r.Start, i)
		}
		if i < len(ranges) && ranges[i].Start > r.Start && m.sourceStream.topic != nil {
			m.note("retention", "the retention of the target has removed all records below offset %d of partition %d, "+
				"and the source may still have them", ranges[i].Start, i)
		}
	}
	if m.sourceStream.Unstable > 0 {
		m.note("unstable", "a transaction is open at the source, so up to %s cannot be copied yet: wait until it ends",
			prose.Plural(m.sourceStream.Unstable, "record"))
	}
	source, foreign := m.Source.(foreignSource)
	if m.SkipConsumers || !foreign { // the round has compared those of a Tidewire source
		return nil
	}
	return m.compareConsumers(ctx, source)
}

// compareConsumers tells the user which consumers will not continue exactly as at the source.
func (m *Mirror) compareConsumers(ctx context.Context, source foreignSource) error {
	theirs, err := source.Consumers(ctx)
	if err != nil {
		return atSource(err)
	}
	for _, c := range theirs {
		if c.Above > 0 {
			m.note("above "+c.Name, "consumer %s gets up to %s that it has acked or skipped at the source",
				c.Name, prose.Plural(c.Above, "record"))
		}
	}
	ours, err := m.Target.consumerNames(ctx, m.Name)
	for _, name := range ours {
		if !slices.ContainsFunc(theirs, func(c Consumer) bool { return c.Name == name }) {
			m.note("only "+name, noteOnlyAtTarget, name)
		}
	}
	return atTarget(err)
}

// Promote ends the mirror: the stream accepts publishes, and no more records from the source. If the source is
// sealed and the target has all its records, Promote seals the target too. m.Source may be nil.
func (m *Mirror) Promote(ctx context.Context) (p Promotion, err error) {
	if _, err := m.Find(ctx); err != nil {
		return p, err
	}
	p.OversizeLocation, err = m.oversizeLocation(ctx)
	if err != nil {
		return p, err
	}
	if err := m.removeOldNames(ctx); err != nil { // this must not prevent a failover
		m.note("old names", "renamed objects may still have their old names, "+
			"and deleting such a name destroys the object: %s", textOf(err))
	}
	// Read the end offsets before the promotion, because publishers can raise them right after it. A mirror process
	// that still runs can only add to them.
	ends, _, endsErr := m.Target.ranges(ctx, m.targetStream)
	endsErr = atTarget(endsErr)
	origin := m.origin()
	paths := []string{"restoring"}
	sourceSealed := m.sourceStream != nil && m.sourceStream.Settings.Sealed
	if endsErr == nil && sourceSealed && countMissing(m.sourceStream, ends) == 0 {
		p.Sealed = true
		paths = append(paths, "sealed")
	}
	if err := m.change(ctx, &adminv1.Stream{Sealed: p.Sealed}, paths...); err != nil {
		return p, err
	}
	if m.Source == nil {
		p.CountErr = errNoSource
		return p, nil
	}
	switch st, err := m.Source.Describe(ctx); {
	case err != nil:
		p.CountErr = atSource(err)
	case st.Origin != origin:
		p.CountErr = ErrAnew
	case endsErr != nil:
		p.CountErr = endsErr
	default:
		p.Missing = countMissing(st, ends) + st.Unstable
	}
	return p, nil
}

// countMissing counts the records of source beyond the end offsets of target.
func countMissing(source *Stream, target []Range) (n uint64) {
	for i, r := range source.Ranges {
		at := uint64(0)
		if i < len(target) {
			at = target[i].End
		}
		n += source.Skipped[i].Records(at, r.End)
	}
	return n
}
