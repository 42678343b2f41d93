package mirror

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const (
	// reportEvery is how often the mirror process tells the target cluster how far its copies lag. After a longer
	// silence, the cluster assumes that the process is dead.
	reportEvery = 10 * time.Second
	// reportTime is how long a report may take.
	reportTime = 5 * time.Second
)

// reportOf builds the report for one mirrored stream. complete is the time up to which the copy is complete, or zero.
func reportOf(name string, id uint64, complete time.Time, problem error) *adminv1.MirrorReport {
	r := &adminv1.MirrorReport{Name: name, Id: id}
	if !complete.IsZero() {
		r.Age = durationpb.New(time.Since(complete))
	}
	if problem != nil {
		r.Problem = textOf(problem)
	}
	return r
}

// report sends reports to the cluster in one call. It ignores errors, because the next report follows soon.
func (c *Cluster) report(ctx context.Context, reports ...*adminv1.MirrorReport) {
	ctx, cancel := context.WithTimeout(ctx, reportTime)
	defer cancel()
	if len(reports) > 0 {
		_, _ = adminv1.NewMirrorServiceClient(c.Admin).ReportMirrors(ctx, &adminv1.ReportMirrorsRequest{Reports: reports})
	}
}

// reporter sends reports in the background, so that a long round does not look like a dead process.
type reporter struct{ soon chan struct{} }

// startReports calls report at once, and then in the background: every reportEvery, after each call of hurry, and a
// last time in stop. The reports also end when ctx ends.
func startReports(ctx context.Context, report func(context.Context)) (r reporter, stop func()) {
	report(ctx)
	r.soon = make(chan struct{}, 1)
	stopping, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for last := false; !last && ctx.Err() == nil; {
			select {
			case <-time.After(reportEvery):
			case <-r.soon:
			case <-stopping:
				last = true
			}
			report(ctx)
		}
	}()
	return r, func() {
		close(stopping)
		<-done
	}
}

// hurry asks for a report now, because a mirror is complete for the first time.
func (r reporter) hurry() {
	select {
	case r.soon <- struct{}{}:
	default:
	}
}

// startReports starts the background reports of m. Create or Find must have succeeded before.
func (m *Mirror) startReports(ctx context.Context) (stop func()) {
	id := m.targetStream.Id
	m.reporter, stop = startReports(ctx, func(ctx context.Context) {
		p := m.Progress()
		m.Target.report(ctx, reportOf(m.Name, id, p.Complete, p.Err))
	})
	return stop
}

// noteComplete notes that the target has the records and consumers that the source had at a time.
func (m *Mirror) noteComplete(at time.Time) {
	m.update(func() {
		at = m.sourceStream.asOf(at)
		if m.progress.Complete.IsZero() && !at.IsZero() {
			m.reporter.hurry()
		}
		m.progress.Complete = at
	})
}

// asOf returns the time up to which s was complete when the mirror read it. That is the time of the read, unless s
// is itself a mirror and lags. It is zero if s is a mirror that was never complete.
func (s *Stream) asOf(read time.Time) time.Time {
	switch {
	case s.mirror == nil:
		return read
	case s.mirror.CompleteTime == nil:
		return time.Time{}
	case s.mirror.CompleteTime.AsTime().Before(read):
		return s.mirror.CompleteTime.AsTime()
	}
	return read
}
