package ballots

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"testing"

	"go.etcd.io/bbolt"

	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// memoryBox is a Box that records its writes.
type memoryBox struct {
	record []byte
	writes [][]byte
	fail   error
}

func (m *memoryBox) Load(uint64) []byte { return m.record }

func (m *memoryBox) Store(_ uint64, b []byte) error {
	if m.fail != nil {
		return m.fail
	}
	m.record = b
	m.writes = append(m.writes, b)
	return nil
}

func openBox(t *testing.T, m *memoryBox) *Stable {
	t.Helper()
	s, err := OpenStable(m, 1)
	must(t, err)
	return s
}

// raft stores a vote with two calls. A crash between them must not leave the
// term of one vote beside the candidate of another (hashicorp/raft #661).
func TestVoteIsOneWrite(t *testing.T) {
	box := &memoryBox{}
	s := openBox(t, box)
	must(t, s.SetUint64([]byte(KeyCurrentTerm), 4))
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
		must(t, s.SetUint64([]byte(KeyCurrentTerm), 7))
	}
	if len(box.writes) != 1 {
		t.Fatalf("%d writes", len(box.writes))
	}
	must(t, s.AdvanceTerm(6))
	if term, _ := s.GetUint64([]byte(KeyCurrentTerm)); term != 7 || len(box.writes) != 1 {
		t.Fatalf("the term went back to %d", term)
	}
}

func TestStableKeepsWhatWasDurableAfterAFailedWrite(t *testing.T) {
	box := &memoryBox{}
	s := openBox(t, box)
	must(t, s.SetUint64([]byte(KeyCurrentTerm), 2))
	box.fail = errDisk
	wantErr(t, s.SetUint64([]byte(KeyCurrentTerm), 3), errDisk)
	if term, _ := s.GetUint64([]byte(KeyCurrentTerm)); term != 2 {
		t.Fatalf("term %d was never stored", term)
	}
}

func TestBallotDetectsEveryFlip(t *testing.T) {
	b := Ballot{revision: 3, Term: 9, VoteTerm: 8, Candidate: "2.1"}.encode(1)
	for i := range b {
		flipped := bytes.Clone(b)
		flipped[i] ^= 1
		if _, err := decodeBallot(1, flipped); err == nil {
			t.Fatalf("a flip at byte %d was not noticed", i)
		}
	}
	if _, err := decodeBallot(2, b); !errors.Is(err, rpc.ErrFormat) {
		t.Fatalf("the vote of another group: %v", err)
	}
}

func FuzzBallot(f *testing.F) {
	f.Add(Ballot{revision: 3, Term: 9, VoteTerm: 8, Candidate: "2.1"}.encode(1))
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
	Box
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
			return OpenShared(path, Options{Repaired: repaired})
		},
		firstCopies, ballotKey(1),
	},
	{
		"catalog",
		func(path string, repaired func(string, error)) (openable, error) {
			return OpenCatalog(path, Options{Repaired: repaired})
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
			g, err := OpenStable(store, 1)
			must(t, err)
			if _, exists := g.State(); exists {
				t.Fatal("a new group has a vote")
			}
			if v, err := g.Get([]byte(keyLastVoteCand)); len(v) != 0 || err != nil {
				t.Fatalf("no candidate: %q, %v", v, err)
			}
			must(t, g.SetUint64([]byte(KeyCurrentTerm), 5))
			must(t, g.SetUint64([]byte(keyLastVoteTerm), 5))
			must(t, g.Set([]byte(keyLastVoteCand), []byte("3.7")))
			must(t, store.Close())

			check := func() {
				t.Helper()
				store, err := s.open(path, ignoreRepair)
				must(t, err)
				defer store.Close()
				g, err := OpenStable(store, 1)
				must(t, err)
				if b, _ := g.State(); b.Term != 5 || b.VoteTerm != 5 || b.Candidate != "3.7" {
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
			_, err = OpenStable(store, 1)
			wantErr(t, err, ErrStable)
			if e, ok := errors.AsType[*StableError](err); !ok || e.Group != 1 {
				t.Fatalf("%v is not a *StableError of group 1", err)
			}
		})
	}
}

// Merging two copies never allows a second vote in a term.
func TestMergeOfTwoCopies(t *testing.T) {
	for name, tc := range map[string]struct{ one, two, want Ballot }{
		"the same": {
			Ballot{revision: 4, Term: 4, VoteTerm: 4, Candidate: "a"}, Ballot{revision: 4, Term: 4, VoteTerm: 4, Candidate: "a"},
			Ballot{revision: 4, Term: 4, VoteTerm: 4, Candidate: "a"},
		},
		"a crash between the writes": {
			Ballot{revision: 5, Term: 5, VoteTerm: 5, Candidate: "b"}, Ballot{revision: 4, Term: 5, VoteTerm: 3, Candidate: "a"},
			Ballot{revision: 5, Term: 5, VoteTerm: 5, Candidate: "b"},
		},
		"the first vote": {
			Ballot{revision: 1, Term: 1, VoteTerm: 1}, Ballot{revision: 2, Term: 1, VoteTerm: 1, Candidate: "a"},
			Ballot{revision: 2, Term: 1, VoteTerm: 1, Candidate: "a"},
		},
		"two votes of one revision": {
			Ballot{revision: 5, Term: 5, VoteTerm: 5, Candidate: "b"}, Ballot{revision: 5, Term: 5, VoteTerm: 5, Candidate: "a"},
			Ballot{revision: 6, Term: 6, VoteTerm: 5},
		},
		"two votes of one term": {
			Ballot{revision: 9, Term: 5, VoteTerm: 5, Candidate: "b", Missing: rpc.Position{Term: 3, Index: 7}}, Ballot{revision: 5, Term: 5, VoteTerm: 5, Candidate: "a", Missing: rpc.Position{Term: 3, Index: 9}},
			Ballot{revision: 10, Term: 6, VoteTerm: 5, Missing: rpc.Position{Term: 3, Index: 9}},
		},
		"a newer copy of a lower term": {
			Ballot{revision: 9, Term: 4, VoteTerm: 4, Candidate: "b"}, Ballot{revision: 5, Term: 7, VoteTerm: 6, Candidate: "a"},
			Ballot{revision: 10, Term: 8, VoteTerm: 6},
		},
	} {
		for _, got := range []Ballot{merge(tc.one, tc.two), merge(tc.two, tc.one)} {
			if got != tc.want {
				t.Errorf("%s: %+v, want %+v", name, got, tc.want)
			}
		}
	}
}

func TestStableGroupsAreApartAndForgotten(t *testing.T) {
	store, err := OpenShared(filepath.Join(t.TempDir(), "stable.db"), Options{})
	must(t, err)
	defer store.Close()
	for id := range uint64(5) {
		g, err := OpenStable(store, id)
		must(t, err)
		must(t, g.SetUint64([]byte(KeyCurrentTerm), id+10))
	}
	must(t, store.Store(3, nil))
	for id := range uint64(5) {
		g, err := OpenStable(store, id)
		must(t, err)
		b, exists := g.State()
		if exists != (id != 3) || exists && b.Term != id+10 {
			t.Fatalf("group %d: %+v, %v", id, b, exists)
		}
	}
	// Only one process may open the file at a time.
	if _, err := OpenShared(store.paths[0], Options{}); err == nil {
		t.Fatal("the file was opened twice")
	}
}

// BenchmarkElectionStorm writes what a node writes when a thousand groups
// elect leaders at the same time: for each group a term, then a vote.
func BenchmarkElectionStorm(b *testing.B) {
	for _, groups := range []int{1, 100, 1000} {
		b.Run(fmt.Sprintf("groups=%d", groups), func(b *testing.B) {
			store, err := OpenShared(filepath.Join(b.TempDir(), "stable.db"), Options{})
			must(b, err)
			defer store.Close()
			all := make([]*Stable, groups)
			for i := range all {
				all[i], err = OpenStable(store, uint64(i))
				must(b, err)
			}
			term := uint64(0)
			for b.Loop() {
				term++
				var done sync.WaitGroup
				for _, s := range all {
					done.Go(func() {
						if err := errors.Join(
							s.SetUint64([]byte(KeyCurrentTerm), term),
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
