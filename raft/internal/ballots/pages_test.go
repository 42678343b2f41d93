//go:build !race

package ballots

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// Damage to one file loses no vote, and all groups can still vote. Later damage may affect the other file.
func TestOneDamagedFileOfVotes(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "stable.db")
	store, err := OpenShared(path, Options{})
	must(t, err)
	must(t, errors.Join(vote(store, 3), store.Close()))
	files := [2]string{path, secondPath(path)}
	var good [2][]byte
	for i, name := range files {
		good[i], err = os.ReadFile(name)
		must(t, err)
	}
	try := func(what string, damaged int, b []byte) {
		t.Helper()
		must(t, os.WriteFile(files[1-damaged], good[1-damaged], 0o600))
		must(t, os.Remove(files[damaged]))
		if b != nil {
			must(t, os.WriteFile(files[damaged], b, 0o600))
		}
		store, err := OpenShared(path, Options{})
		if err != nil {
			t.Errorf("%s of %s: %v", what, files[damaged], err)
			return
		}
		err = errors.Join(checkVotes(store, 3), vote(store, 4), store.Close())
		for _, lost := range files { // now either file is enough
			if err != nil {
				break
			}
			must(t, os.Remove(lost))
			if store, err = OpenShared(path, Options{}); err == nil {
				err = errors.Join(checkVotes(store, 4), store.Close())
			}
		}
		if err != nil {
			t.Errorf("%s of %s: %v", what, files[damaged], err)
		}
	}
	for i := range files {
		try("loss", i, nil)
		try("emptying", i, []byte{})
		for _, size := range []int{1, 4096, 9000, len(good[i]) / 2, len(good[i]) - 4096} {
			try(fmt.Sprintf("a cut at %d", size), i, good[i][:size])
		}
		for page := range len(good[i]) / 4096 {
			try(fmt.Sprintf("zeros in page %d", page), i, harmPage(good[i], page, zeroes))
			try(fmt.Sprintf("garbage in page %d", page), i, harmPage(good[i], page, garbage))
		}
	}
}
