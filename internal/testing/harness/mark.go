package harness

import "testing"

// Mark remembers which records were acknowledged at one time.
type Mark struct{ before [][]outcome }

// Mark returns what is acknowledged now.
func (j *Journal) Mark() Mark { return Mark{j.snapshot()} }

// MustCheckMark is MustCheck for a copy of the stream that must have all records up to the mark, and may lack later ones.
func (j *Journal) MustCheckMark(t testing.TB, address string, m Mark) *Result {
	t.Helper()
	r, info, err := j.openStream(address)
	if err != nil {
		t.Fatalf("check: %v", err)
	}
	defer r.Close()
	v, err := j.check(r, &info, m.before)
	if err == nil {
		err = v.Err()
	}
	if err != nil {
		t.Fatalf("check: %v", err)
	}
	return v
}
