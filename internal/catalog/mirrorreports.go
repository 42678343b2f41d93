package catalog

import (
	"context"
	"maps"
	"slices"
	"time"
)

// MirrorReport is what a mirror process has last said about a stream.
type MirrorReport struct {
	Stream   uint64 `json:"stream,omitempty"`   // 0: the process could not create the mirror
	Heard    int64  `json:"heard"`              // Unix ms
	Complete int64  `json:"complete,omitempty"` // up to when the mirror has all records, Unix ms; 0: never
	Problem  string `json:"problem,omitempty"`
}

// MirrorNews is a report on its way to the catalog. It has an age, so the clock of the mirror process does not matter.
type MirrorNews struct {
	Name    string `json:"name"`
	Stream  uint64 `json:"stream,omitempty"`
	Age     *int64 `json:"age,omitempty"` // ms
	Problem string `json:"problem,omitempty"`
}

const (
	// MirrorReportEvery is how often a mirror process reports.
	MirrorReportEvery = 10 * time.Second
	// MirrorSilence is after how long without a report a mirror process counts as dead.
	MirrorSilence = 45 * time.Second
)

// MirrorReport returns the last report about a mirror. There is none if its process is too old to report.
func (s *State) MirrorReport(st *Stream) (r MirrorReport, ok bool) {
	r = s.Mirrors[st.Name]
	if st.Mirror == nil || r.Stream != st.ID {
		return MirrorReport{}, false
	}
	return r, true
}

// ReportMirrors stores reports. It changes no stream, so clients do not notice it.
//
// Errors: those of package raft.
func (c *Catalog) ReportMirrors(ctx context.Context, news []MirrorNews) error {
	_, err := c.propose(ctx, command{Op: opMirrored, Mirrors: news})
	return err
}

func reportMirrors(s *State, cmd *command) *State {
	next := *s
	next.Mirrors = make(map[string]MirrorReport)
	maps.Copy(next.Mirrors, s.Mirrors)
	for _, n := range cmd.Mirrors {
		st := s.byName[n.Name]
		// Ignore news about a stream that was deleted or recreated since. Stream 0 reports a mirror that the process
		// could not create, so no stream has to match.
		isCurrent := st != nil && st.ID == n.Stream
		if n.Stream != 0 && !isCurrent {
			continue
		}
		r := MirrorReport{Stream: n.Stream, Heard: cmd.Now, Problem: n.Problem}
		last := s.Mirrors[n.Name]
		switch {
		case n.Stream == 0 && last.Stream != 0 && s.Streams[last.Stream] == s.byName[n.Name]:
			// The existing mirror follows another stream, for example because the source has recreated its stream.
			r.Stream = last.Stream
			r.Complete = last.Complete
		case last.Stream == n.Stream:
			// Keep what earlier reports have said, because a restarted or second process may know less. The minimum
			// corrects a time that lies in the future by the present leader's clock.
			r.Complete = min(last.Complete, cmd.Now)
		}
		if n.Age != nil {
			r.Complete = max(r.Complete, cmd.Now-*n.Age)
		}
		next.Mirrors[n.Name] = r
	}
	// Drop the reports about streams that are no mirrors any more. A report without a stream has no such end, so it
	// expires when its process falls silent.
	maps.DeleteFunc(next.Mirrors, func(name string, r MirrorReport) bool {
		if r.Stream == 0 {
			return cmd.Now-r.Heard > MirrorSilence.Milliseconds()
		}
		st := s.byName[name]
		return st == nil || st.ID != r.Stream || st.Mirror == nil
	})
	return &next
}

// expectReports stores a first, empty report for a stream that has become a standby. So the cluster also notices a
// mirror process that dies before it reports. s must not be published yet.
func (s *State) expectReports(st *Stream, now int64) {
	s.Mirrors = reportMirrors(s, &command{Now: now, Mirrors: []MirrorNews{{Name: st.Name, Stream: st.ID}}}).Mirrors
}

// forgetReport removes the report about a promoted stream from a state that is not published. After the last mirror, it
// also removes those about streams that were never created.
func (s *State) forgetReport(name string) {
	s.Mirrors = maps.Clone(s.Mirrors)
	delete(s.Mirrors, name)
	if !slices.ContainsFunc(s.living, func(st *Stream) bool { return st.Mirror != nil }) {
		s.Mirrors = nil
	}
}
