package raft

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"testing"

	"go.etcd.io/bbolt"
)

// memoryBox is a ballotBox that records its writes.
type memoryBox struct {
	record []byte
	writes [][]byte
	fail   error
}

func (m *memoryBox) load(uint64) []byte { return m.record }

func (m *memoryBox) store(_ uint64, b []byte) error {
	if m.fail != nil {
		return m.fail
	}
	m.record = b
	m.writes = append(m.writes, b)
	return nil
}

func openBox(t *testing.T, m *memoryBox) *Stable {
	t.Helper()
	s, err := openStable(m, 1)
	must(t, err)
	return s
}

// raft stores a vote with two calls. A crash between them must not leave the
// term of one vote beside the candidate of another (hashicorp/raft #661).
func TestVoteIsOneWrite(t *testing.T) {
	box := &memoryBox{}
	s := openBox(t, box)
	must(t, s.SetUint64([]byte(keyCurrentTerm), 4))
	must(t, s.SetUint64([]byte(keyLastVoteTerm), 4))
	must(t, s.Set([]byte(keyLastVoteCand), []byte("a")))
	writes := len(box.writes)
	must(t, s.SetUint64([]byte(keyLastVoteTerm), 5))
	if len(box.writes) != writes {
		t.Fatal("the term of a vote was written without its candidate")
	}
	// The crash happens here.
	crashed := openBox(t, &memoryBox{record: box.record})
	if term, _ := crashed.GetUint64([]byte(keyLastVoteTerm)); term != 4 {
		t.Fatalf("after a crash the vote is of term %d", term)
	}
	if who, _ := crashed.Get([]byte(keyLastVoteCand)); string(who) != "a" {
		t.Fatalf("after a crash the vote is for %q", who)
	}
	must(t, s.Set([]byte(keyLastVoteCand), []byte("b")))
	if len(box.writes) != writes+1 {
		t.Fatalf("a vote took %d writes", len(box.writes)-writes)
	}
	again := openBox(t, box)
	term, _ := again.GetUint64([]byte(keyLastVoteTerm))
	who, _ := again.Get([]byte(keyLastVoteCand))
	if term != 5 || string(who) != "b" {
		t.Fatalf("reopened, the vote is for %q in term %d", who, term)
	}
}

func TestStableSkipsWritesThatChangeNothing(t *testing.T) {
	box := &memoryBox{}
	s := openBox(t, box)
	for range 3 {
		must(t, s.SetUint64([]byte(keyCurrentTerm), 7))
	}
	if len(box.writes) != 1 {
		t.Fatalf("%d writes", len(box.writes))
	}
	must(t, s.advanceTerm(6))
	if term, _ := s.GetUint64([]byte(keyCurrentTerm)); term != 7 || len(box.writes) != 1 {
		t.Fatalf("the term went back to %d", term)
	}
}

func TestStableKeepsWhatWasDurableAfterAFailedWrite(t *testing.T) {
	box := &memoryBox{}
	s := openBox(t, box)
	must(t, s.SetUint64([]byte(keyCurrentTerm), 2))
	box.fail = errDisk
	wantErr(t, s.SetUint64([]byte(keyCurrentTerm), 3), errDisk)
	if term, _ := s.GetUint64([]byte(keyCurrentTerm)); term != 2 {
		t.Fatalf("term %d was never stored", term)
	}
}

func TestBallotDetectsEveryFlip(t *testing.T) {
	b := ballot{revision: 3, term: 9, voteTerm: 8, candidate: "2.1"}.encode(1)
	for i := range b {
		flipped := bytes.Clone(b)
		flipped[i] ^= 1
		if _, err := decodeBallot(1, flipped); err == nil {
			t.Fatalf("a flip at byte %d was not noticed", i)
		}
	}
	if _, err := decodeBallot(2, b); !errors.Is(err, ErrFormat) {
		t.Fatalf("the vote of another group: %v", err)
	}
}

func FuzzBallot(f *testing.F) {
	f.Add(ballot{revision: 3, term: 9, voteTerm: 8, candidate: "2.1"}.encode(1))
	f.Fuzz(func(t *testing.T, b []byte) {
		got, err := decodeBallot(1, b)
		if err != nil {
			return
		}
		if again := got.encode(1); b[0] == ballotVersion && !bytes.Equal(again, b) {
			t.Fatal("a vote does not encode to the same bytes")
		} else if same, err := decodeBallot(1, again); err != nil || same != got {
			t.Fatalf("%+v becomes %+v, %v", got, same, err)
		}
	})
}

// openable has the methods that both stores share.
type openable interface {
	Group(uint64) (*Stable, error)
	Close() error
}

// stores lists both stores, with the place of group 1's record in their files.
var stores = []struct {
	name        string
	open        func(path string, repaired func(string, error)) (openable, error)
	bucket, key []byte
}{
	{
		"partitions",
		func(path string, repaired func(string, error)) (openable, error) {
			return OpenStableWith(path, repaired)
		},
		firstCopies, ballotKey(1),
	},
	{
		"catalog",
		func(path string, repaired func(string, error)) (openable, error) {
			return OpenCatalogStableWith(path, repaired)
		},
		boltStoreBucket, catalogFirst,
	},
}

func ignoreRepair(string, error) {}

func TestStableStores(t *testing.T) {
	for _, s := range stores {
		t.Run(s.name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "stable.db")
			store, err := s.open(path, ignoreRepair)
			must(t, err)
			g, err := store.Group(1)
			must(t, err)
			if _, exists := g.state(); exists {
				t.Fatal("a new group has a vote")
			}
			if v, err := g.Get([]byte(keyLastVoteCand)); len(v) != 0 || err != nil {
				t.Fatalf("no candidate: %q, %v", v, err)
			}
			must(t, g.SetUint64([]byte(keyCurrentTerm), 5))
			must(t, g.SetUint64([]byte(keyLastVoteTerm), 5))
			must(t, g.Set([]byte(keyLastVoteCand), []byte("3.7")))
			must(t, store.Close())

			check := func() {
				t.Helper()
				store, err := s.open(path, ignoreRepair)
				must(t, err)
				defer store.Close()
				g, err := store.Group(1)
				must(t, err)
				if b, _ := g.state(); b.term != 5 || b.voteTerm != 5 || b.candidate != "3.7" {
					t.Fatalf("reopened: %+v", b)
				}
			}
			spoil := func(path string) {
				t.Helper()
				db, err := bbolt.Open(path, 0o600, nil)
				must(t, err)
				must(t, db.Update(func(tx *bbolt.Tx) error {
					v := bytes.Clone(tx.Bucket(s.bucket).Get(s.key))
					v[20] ^= 1
					return tx.Bucket(s.bucket).Put(s.key, v)
				}))
				must(t, db.Close())
			}
			check()
			spoil(path)
			check() // reads the other copy and repairs this one
			spoil(secondPath(path))
			check()
			spoil(path)
			spoil(secondPath(path))
			store, err = s.open(path, ignoreRepair)
			must(t, err)
			defer store.Close()
			_, err = store.Group(1)
			wantErr(t, err, ErrStable)
			if e, ok := errors.AsType[*StableError](err); !ok || e.Group != 1 {
				t.Fatalf("%v is not a *StableError of group 1", err)
			}
		})
	}
}

// Merging two copies never allows a second vote in a term.
func TestMergeOfTwoCopies(t *testing.T) {
	for name, tc := range map[string]struct{ one, two, want ballot }{
		"the same": {
			ballot{revision: 4, term: 4, voteTerm: 4, candidate: "a"}, ballot{revision: 4, term: 4, voteTerm: 4, candidate: "a"},
			ballot{revision: 4, term: 4, voteTerm: 4, candidate: "a"},
		},
		"a crash between the writes": {
			ballot{revision: 5, term: 5, voteTerm: 5, candidate: "b"}, ballot{revision: 4, term: 5, voteTerm: 3, candidate: "a"},
			ballot{revision: 5, term: 5, voteTerm: 5, candidate: "b"},
		},
		"the first vote": {
			ballot{revision: 1, term: 1, voteTerm: 1}, ballot{revision: 2, term: 1, voteTerm: 1, candidate: "a"},
			ballot{revision: 2, term: 1, voteTerm: 1, candidate: "a"},
		},
		"two votes of one revision": {
			ballot{revision: 5, term: 5, voteTerm: 5, candidate: "b"}, ballot{revision: 5, term: 5, voteTerm: 5, candidate: "a"},
			ballot{revision: 6, term: 6, voteTerm: 5},
		},
		"two votes of one term": {
			ballot{revision: 9, term: 5, voteTerm: 5, candidate: "b", missing: position{3, 7}}, ballot{revision: 5, term: 5, voteTerm: 5, candidate: "a", missing: position{3, 9}},
			ballot{revision: 10, term: 6, voteTerm: 5, missing: position{3, 9}},
		},
		"a newer copy of a lower term": {
			ballot{revision: 9, term: 4, voteTerm: 4, candidate: "b"}, ballot{revision: 5, term: 7, voteTerm: 6, candidate: "a"},
			ballot{revision: 10, term: 8, voteTerm: 6},
		},
	} {
		for _, got := range []ballot{merge(tc.one, tc.two), merge(tc.two, tc.one)} {
			if got != tc.want {
				t.Errorf("%s: %+v, want %+v", name, got, tc.want)
			}
		}
	}
}

func TestStableGroupsAreApartAndForgotten(t *testing.T) {
	store, err := OpenStable(filepath.Join(t.TempDir(), "stable.db"))
	must(t, err)
	defer store.Close()
	for id := range uint64(5) {
		g, err := store.Group(id)
		must(t, err)
		must(t, g.SetUint64([]byte(keyCurrentTerm), id+10))
	}
	must(t, store.Forget(3))
	for id := range uint64(5) {
		g, err := store.Group(id)
		must(t, err)
		b, exists := g.state()
		if exists != (id != 3) || exists && b.term != id+10 {
			t.Fatalf("group %d: %+v, %v", id, b, exists)
		}
	}
	// Only one process may open the file at a time.
	if _, err := OpenStable(store.files.paths[0]); err == nil {
		t.Fatal("the file was opened twice")
	}
}

// BenchmarkElectionStorm writes what a node writes when a thousand groups
// elect leaders at the same time: for each group a term, then a vote.
func BenchmarkElectionStorm(b *testing.B) {
	for _, groups := range []int{1, 100, 1000} {
		b.Run(fmt.Sprintf("groups=%d", groups), func(b *testing.B) {
			store, err := OpenStable(filepath.Join(b.TempDir(), "stable.db"))
			must(b, err)
			defer store.Close()
			all := make([]*Stable, groups)
			for i := range all {
				all[i], err = store.Group(uint64(i))
				must(b, err)
			}
			term := uint64(0)
			for b.Loop() {
				term++
				var done sync.WaitGroup
				for _, s := range all {
					done.Go(func() {
						if err := errors.Join(
							s.SetUint64([]byte(keyCurrentTerm), term),
							s.SetUint64([]byte(keyLastVoteTerm), term),
							s.Set([]byte(keyLastVoteCand), []byte("1.1")),
						); err != nil {
							panic(err)
						}
					})
				}
				done.Wait()
			}
		})
	}
}
