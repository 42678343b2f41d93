package ballots

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"go.etcd.io/bbolt"

	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// If a file of terms and votes is damaged and there is no second copy, opening it
// returns ErrStable. It must never panic, wherever the file is cut or overwritten.
func TestDamagedStableFiles(t *testing.T) {
	for _, s := range stores {
		t.Run(s.name, func(t *testing.T) {
			open := func(path string) error {
				store, err := s.open(path, ignoreRepair)
				if err == nil {
					_, err = OpenStable(store, 1)
					err = errors.Join(err, store.Close())
				}
				return err
			}
			path := filepath.Join(t.TempDir(), "good.db")
			must(t, open(path))
			good, err := os.ReadFile(path)
			must(t, err)
			refused := 0
			try := func(what string, b []byte) {
				bad := filepath.Join(t.TempDir(), "bad.db")
				must(t, os.WriteFile(bad, b, 0o600))
				if err := open(bad); err != nil {
					refused++
					wantErr(t, fmt.Errorf("%s: %w", what, err), ErrStable)
				}
			}
			for _, size := range []int{1, 100, 4096, 5000, 8192, 12288, 16384, len(good) / 2} {
				if size < len(good) {
					try("cut", good[:size])
				}
			}
			for page := range min(len(good)/4096, 8) {
				try("overwritten", harmPage(good, page, garbage))
			}
			if refused == 0 {
				t.Error("no damage was found")
			}
		})
	}
}

func garbage(i int) byte { return byte(i*37 + 1) }
func zeroes(int) byte    { return 0 }

// harmPage returns a copy of a file with one page overwritten.
func harmPage(file []byte, page int, with func(i int) byte) []byte {
	b := slices.Clone(file)
	for i := range b[page*4096 : (page+1)*4096] {
		b[page*4096+i] = with(i)
	}
	return b
}

// votingGroups is large enough to fill several pages.
const votingGroups = 200

// vote makes all groups vote in a term.
func vote(store openable, term uint64) error {
	errs := make([]error, votingGroups)
	var all sync.WaitGroup
	for i := range errs {
		all.Go(func() {
			g, err := OpenStable(store, uint64(i))
			if err == nil {
				err = errors.Join(g.SetUint64([]byte(KeyCurrentTerm), term), g.SetUint64([]byte(keyLastVoteTerm), term), g.Set([]byte(keyLastVoteCand), []byte("1.1")))
			}
			errs[i] = err
		})
	}
	all.Wait()
	return errors.Join(errs...)
}

// checkVotes checks that all groups have voted in a term.
func checkVotes(store openable, term uint64) error {
	for i := range uint64(votingGroups) {
		g, err := OpenStable(store, i)
		if err != nil {
			return err
		}
		if b, _ := g.State(); b.Term != term || b.VoteTerm != term || b.Candidate != "1.1" {
			return fmt.Errorf("group %d: %+v, not a vote in term %d", i, b, term)
		}
	}
	return nil
}

// If a file is damaged while the store is open, the next write notices it.
func TestVotesAreDamagedWhileOpen(t *testing.T) {
	path := filepath.Join(t.TempDir(), "stable.db")
	var repaired []string
	store, err := OpenShared(path, Options{Repaired: func(path string, _ error) { repaired = append(repaired, path) }})
	must(t, err)
	defer store.Close()
	must(t, vote(store, 3))
	for i, name := range []string{path, secondPath(path)} {
		f, err := os.OpenFile(name, os.O_WRONLY, 0)
		must(t, err)
		size, err := f.Seek(0, 2)
		must(t, err)
		_, err = f.WriteAt(make([]byte, size-2*4096), 2*4096) // keeps only the pages that bbolt needs to find the others
		must(t, errors.Join(err, f.Close()))
		must(t, vote(store, uint64(4+i)))
		must(t, checkVotes(store, uint64(4+i)))
		if len(repaired) != i+1 || repaired[i] != name {
			t.Fatalf("repaired files: %q", repaired)
		}
	}
	must(t, store.Close())
	again, err := OpenShared(path, Options{})
	must(t, err)
	must(t, errors.Join(checkVotes(again, 5), again.Close()))
}

// A file of version 1 or 2 has both copies, and there is no second file. One of the copies may be damaged.
func TestVotesOfOlderVersions(t *testing.T) {
	for name, harm := range map[string]func(first, second []byte){
		"whole":              func(first, second []byte) {},
		"a bad first copy":   func(first, second []byte) { first[20] ^= 1 },
		"a bad second copy":  func(first, second []byte) { second[20] ^= 1 },
		"both are bad":       func(first, second []byte) { first[20] ^= 1; second[20] ^= 1 },
		"a newer first copy": func(first, second []byte) { copy(second, ballotOfVersion2(5, 2, "1.1")) },
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "stable.db")
			db, err := bbolt.Open(path, 0o600, nil)
			must(t, err)
			must(t, db.Update(func(tx *bbolt.Tx) error {
				first, second := ballotOfVersion2(6, 3, "1.1"), ballotOfVersion2(6, 3, "1.1")
				harm(first, second)
				one, err := tx.CreateBucket(firstCopies)
				must(t, err)
				two, err := tx.CreateBucket(secondCopies)
				must(t, err)
				return errors.Join(one.Put(ballotKey(7), first), two.Put(ballotKey(7), second))
			}))
			must(t, db.Close())
			for range 2 {
				store, err := OpenShared(path, Options{Repaired: func(path string, damage error) { t.Errorf("%s is reported as damaged: %v", path, damage) }})
				must(t, err)
				g, err := OpenStable(store, 7)
				if name == "both are bad" {
					wantErr(t, err, ErrStable)
				} else {
					must(t, err)
					if b, _ := g.State(); b.Term != 3 || b.Candidate != "1.1" || b.Missing != (rpc.Position{Term: 2, Index: 9}) {
						t.Errorf("%+v", b)
					}
				}
				must(t, store.Close())
				_, err = os.Stat(secondPath(path))
				must(t, err)
			}
		})
	}
}

// ballotOfVersion2 returns a ballot of group 7 as version 2 encoded it.
func ballotOfVersion2(revision, term uint64, candidate string) []byte {
	b := Ballot{revision: revision, Term: term, VoteTerm: term, Candidate: candidate, Missing: rpc.Position{Term: 2, Index: 9}}.encode(7)
	b[0] = 2
	return summed(b)
}

// A program that is older than the file must change nothing.
func TestVotesOfANewerVersion(t *testing.T) {
	for _, s := range stores {
		t.Run(s.name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "stable.db")
			store, err := s.open(path, ignoreRepair)
			must(t, err)
			g, err := OpenStable(store, 1)
			must(t, err)
			must(t, g.SetUint64([]byte(KeyCurrentTerm), 5))
			must(t, store.Close())
			db, err := bbolt.Open(path, 0o600, nil)
			must(t, err)
			must(t, db.Update(func(tx *bbolt.Tx) error {
				b := slices.Clone(tx.Bucket(s.bucket).Get(s.key))
				b[0] = ballotVersion + 1
				return tx.Bucket(s.bucket).Put(s.key, summed(b))
			}))
			must(t, db.Close())
			before, err := os.ReadFile(secondPath(path))
			must(t, err)
			_, err = s.open(path, ignoreRepair)
			if e, ok := errors.AsType[*rpc.VersionError](err); !ok || e.Version != ballotVersion+1 || errors.Is(err, ErrStable) {
				t.Errorf("%v", err)
			}
			if after, err := os.ReadFile(secondPath(path)); err != nil || !slices.Equal(before, after) {
				t.Errorf("the second copy was changed, %v", err)
			}
			if _, err := os.Stat(path + ".new"); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("the file was rebuilt: %v", err)
			}
		})
	}
}

// summed replaces the checksum of a record by the correct one.
func summed(record []byte) []byte {
	body := record[:len(record)-4]
	return binary.LittleEndian.AppendUint32(body, crc32.Checksum(body, castagnoli))
}
