package inspect

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// inventory lists what a data directory should contain, according to its catalog and its Raft votes.
type inventory struct {
	owners     map[string]Owner // by directory: "partitions/1"
	catalogErr error            // why owners are not known
	held       map[uint64]bool  // Raft groups that have elected a leader, so their logs must have entries
	heldErr    error            // why held is not known
}

// Owner is the stream and the partition to which a log's directory belongs.
type Owner struct {
	Stream    string
	Partition uint32
	fate      string // "deleted" or "purged"; empty for a live stream
}

func (o Owner) String() string {
	s := o.Stream + "/" + strconv.FormatUint(uint64(o.Partition), 10)
	if o.fate != "" {
		s += " (" + o.fate + ")"
	}
	return s
}

// The reasons why a directory has nothing to read.
var (
	errMissing = errors.New("missing")                // the log has had entries
	ErrEmpty   = errors.New("nothing was stored yet") // the log has never had entries
)

// missingError says what is missing. It unwraps to errMissing.
type missingError struct{ detail string }

func (e *missingError) Error() string { return e.detail }

func (e *missingError) Unwrap() error { return errMissing }

// takeInventory reads the catalog and the votes. It adds the logs that should exist to s.dirs, so that missing ones are
// reported.
func (s *Logs) takeInventory() {
	inv := &inventory{owners: map[string]Owner{}, held: map[uint64]bool{}}
	s.inventory = inv
	for _, file := range []string{"stable.db", "catalog.db"} {
		groups, err := raft.Elected(filepath.Join(s.base, file))
		inv.heldErr = errors.Join(inv.heldErr, err)
		maps.Copy(inv.held, groups)
	}
	if !slices.Contains(s.dirs, "catalog") {
		s.dirs = append([]string{"catalog"}, s.dirs...)
	}
	log, err := storage.Inspect(storage.Config{FS: s.fs, Dir: "catalog"})
	if err != nil {
		inv.catalogErr = err
		return
	}
	defer log.Close()
	state, err := catalog.ReadCatalog(log)
	if err != nil {
		inv.catalogErr = err
		return
	}
	own := func(st *catalog.Stream, fate string) {
		for i, p := range st.Partitions {
			dir := "partitions/" + strconv.FormatUint(p.Group, 10)
			inv.owners[dir] = Owner{Stream: st.Name, Partition: uint32(i), fate: fate}
			if fate == "" && !slices.Contains(s.dirs, dir) {
				s.dirs = append(s.dirs, dir)
			}
		}
	}
	for _, st := range state.Streams {
		if st.Deleted != 0 {
			own(st, "deleted")
		} else {
			own(st, "")
		}
	}
	for _, st := range state.Purged {
		own(st, "purged")
	}
	slices.SortFunc(s.dirs, byNumber) // "catalog" is the shortest name, so it comes first
}

// Stray reports whether dir holds a partition that the catalog does not know.
func (s *Logs) Stray(dir string) bool {
	if s.inventory == nil || s.inventory.catalogErr != nil || dir == "catalog" {
		return false
	}
	_, known := s.inventory.owners[dir]
	return !known
}

// Owner returns the partition that dir belongs to, or nil if the catalog does not say.
func (s *Logs) Owner(dir string) *Owner {
	if s.inventory == nil {
		return nil
	}
	if o, ok := s.inventory.owners[dir]; ok {
		return &o
	}
	return nil
}

// whyEmpty returns why a directory has no manifest, or its log no entries. The error is ErrEmpty if that is normal, and
// a *missingError if data should be there.
func (s *Logs) whyEmpty(dir string) error {
	names, err := s.fs.List(dir)
	switch {
	case errors.Is(err, fs.ErrPermission):
		return err
	case slices.ContainsFunc(names, isLogData) && !slices.Contains(names, "manifest"):
		return storage.ErrNoManifest
	}
	how := "the directory holds nothing"
	if errors.Is(err, fs.ErrNotExist) {
		how = "there is no such directory"
	} else if slices.Contains(names, "manifest") {
		how = "the log has no entries"
	}
	inv := s.inventory
	if inv == nil {
		return ErrEmpty
	}
	group := uint64(catalog.CatalogGroup)
	if dir != "catalog" {
		if o := s.Owner(dir); o == nil || o.fate != "" {
			return ErrEmpty
		}
		group, err = strconv.ParseUint(filepath.Base(dir), 10, 64)
		if err != nil {
			return ErrEmpty
		}
	}
	switch {
	case inv.held[group]:
		return &missingError{how + ", though it held entries (its term and vote are kept)"}
	case dir == "catalog" && len(s.dirs) > 1:
		return &missingError{how + ", though there are partitions"}
	case inv.heldErr != nil && !(dir == "catalog" && len(s.dirs) == 1):
		return &missingError{how + fmt.Sprintf(", and whether it held entries is not known (%v)", inv.heldErr)}
	}
	return ErrEmpty
}

// isLogData reports whether a file is a segment or a snapshot.
func isLogData(name string) bool {
	return strings.HasSuffix(name, ".seg") || strings.HasSuffix(name, ".snap")
}
