package diagnose

import (
	"time"
)

// One snapshot cannot tell a short burst from a lasting problem. So a node examines its cluster every WatchEvery, and
// remembers when it first saw each finding. A finding that a burst can cause counts only after a grace period.

const (
	// WatchEvery is how often a node calls Watch.
	WatchEvery = 10 * time.Second

	burstGrace = 30 * time.Second // rates are those of 15 seconds, so a short burst shows for that long
	linkGrace  = 5 * time.Second  // a node that has started connects to all others sooner
)

// Seen maps each finding with a grace period (Finding.key) to the time since which every examination has found it.
// Nobody changes it after Watch has returned it.
type Seen map[[2]string]time.Time

func (f *Finding) key() [2]string { return [2]string{f.Kind, f.About + f.variant} }

// after gives the finding a grace period: it counts only when it has lasted that long.
func (f *Finding) after(gracePeriod time.Duration) *Finding {
	f.gracePeriod = gracePeriod
	return f
}

// Watch examines the whole cluster. It returns the findings, and what the next snapshots need as Seen.
func (s *Snapshot) Watch() (Findings, Seen) {
	all := s.examine(Target{}).Findings
	next := make(Seen)
	for i := range all {
		if f := &all[i]; f.gracePeriod > 0 {
			since, known := s.Seen[f.key()]
			if !known || since.After(s.Now) { // the clock was set back
				since = s.Now
			}
			next[f.key()] = since
		}
	}
	return s.lasting(all, false /* asked */), next
}

// lasting leaves out the findings that are still in their grace period. If asked is set, the user has asked about a
// specific target, and such findings become notes instead.
func (s *Snapshot) lasting(all Findings, asked bool) (kept Findings) {
	for _, f := range all {
		since, known := s.Seen[f.key()]
		hasLasted := known && s.Now.Sub(since) >= f.gracePeriod
		switch {
		case f.gracePeriod == 0 || hasLasted:
			kept = append(kept, f)
		case f.early:
			f.Level = levelNote
			kept = append(kept, f)
		case asked:
			f.Level = levelNote
			kept = append(kept, *f.because("This has only just begun, and may pass."))
		}
	}
	return kept
}
