package mirror

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const (
	// reportEvery is how often the target learns how old its mirrors are. It takes a longer silence for a dead process.
	reportEvery = 10 * time.Second
	// reportTime is how long a report may take.
	reportTime = 5 * time.Second
)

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

// report sends reports in one call. After an error, the next report follows soon.
func (c *Cluster) report(ctx context.Context, reports ...*adminv1.MirrorReport) {
	ctx, cancel := context.WithTimeout(ctx, reportTime)
	defer cancel()
	if len(reports) > 0 {
		_, _ = adminv1.NewMirrorServiceClient(c.Admin).ReportMirrors(ctx, &adminv1.ReportMirrorsRequest{Reports: reports})
	}
}

// reporter sends reports in the background, so that a long round does not look like a dead process.
type reporter struct{ soon chan struct{} }

// startReports calls report now, in each reportEvery, after each hurry, and at stop, unless ctx has ended.
func startReports(ctx context.Context, report func(context.Context)) (r reporter, stop func()) {
	report(ctx)
	r.soon = make(chan struct{}, 1)
	stopping, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for last := false; !last && ctx.Err() == nil; report(ctx) {
			select {
			case <-time.After(reportEvery):
			case <-r.soon:
			case <-stopping:
				last = true
			}
		}
	}()
	return r, func() { close(stopping); <-done }
}

// hurry asks for a report now, because a mirror is complete for the first time.
func (r reporter) hurry() {
	select {
	case r.soon <- struct{}{}:
	default:
	}
}

// startReports reports on a mirror that Create or Find has found.
func (m *Mirror) startReports(ctx context.Context) (stop func()) {
	id := m.target.Id
	m.reporter, stop = startReports(ctx, func(ctx context.Context) {
		p := m.Progress()
		m.Target.report(ctx, reportOf(m.Name, id, p.Complete, p.Err))
	})
	return stop
}

// noteComplete notes that the target has the records and consumers that the source had at a time.
func (m *Mirror) noteComplete(at time.Time) {
	m.update(func() {
		at = m.source.asOf(at)
		if m.progress.Complete.IsZero() && !at.IsZero() {
			m.reporter.hurry()
		}
		m.progress.Complete = at
	})
}

// asOf returns how new a stream is that was read at a time. A source that is a mirror itself is older.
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
