package broker

import (
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// The files of a data directory:
//
//	node.json    the node's identity; written once
//	lock         locked while a node runs on the directory; holds its process id
//	catalog/     the catalog's log       catalog.db  its term and vote
//	partitions/  a log each, by number   stable.db   their terms and votes
//	*.copy.db    the second copies of catalog.db and stable.db
//	pool/        recycled and spare segment files
//	catalog.seen how far the catalog reached; renamed to catalog.older when the catalog ends before that (compareCatalog)
//	clock        the last time that the clock told, and whether the node trusts it (deleteTime)
//	grace        how long the node has run since each deleted stream was deleted (graceTime)
//	reserve      a little of the disk for deletions when it is full (keepReserve)
//	starts       how often the node was started as one of a cluster (countStart)
//	recovering   exists while `tidewire cluster recover` changes the directory (Recover)
//	forecast/    the rates of eight weeks; the node works without them
//	certs/       the node's certificates, unless Config.Certs names another directory; may be there before the others
//	certs.expired/ what a token has replaced
//	certs.path   the directory of the certificates with which the node last ran (needCerts)

// identity says which node this is: node.json.
type identity struct {
	Format      int      `json:"format"`
	Cluster     [16]byte `json:"-"`
	ClusterHex  string   `json:"cluster"` // chosen once, when the cluster began
	Node        uint64   `json:"node"`
	Incarnation uint64   `json:"incarnation"`
}

func (i *identity) server() raft.ServerID {
	return raft.ServerID(fmt.Sprintf("%d.%d", i.Node, i.Incarnation))
}

const (
	identityFormat = 1
	identityFile   = "node.json"
	lockFile       = "lock"
)

// ErrDataDir is the error to which every *DataDirError unwraps.
var ErrDataDir = errors.New("data directory refused")

// DataDirError says why the node refused a data directory. Nothing in it was changed.
type DataDirError struct {
	ID     explain.ID
	Dir    string
	Reason string
	Pid    int // of the process that uses the directory, if that is the reason
}

func (e *DataDirError) Error() string { return fmt.Sprintf("data directory %s: %s", e.Dir, e.Reason) }
func (e *DataDirError) Unwrap() error { return ErrDataDir }

// dataDir is a data directory whose lock this process holds.
type dataDir struct {
	dir  string
	fs   storage.FS
	root *os.Root // the same directory, for files that package storage does not know
	lock *os.File

	minted bool // the identity is new: the directory held no node's data before
}

// openDataDir takes the directory, creates it if necessary, and reads the node's identity. If the directory is empty, join gives the node
// its identity. Without join the node begins a new cluster.
func openDataDir(dir string, join func() (identity, error)) (_ *dataDir, id identity, err error) {
	abs, err := filepath.Abs(dir)
	if err != nil {
		return nil, id, err
	}
	fsys, err := storage.OSFS(abs)
	if err != nil {
		return nil, id, err // the error names the directory
	}
	d := &dataDir{dir: abs, fs: fsys}
	defer func() {
		if err != nil {
			d.close()
		}
	}()
	if d.root, err = os.OpenRoot(abs); err != nil {
		return nil, id, err
	}
	// The node takes an empty directory. One with other files in it belongs to another program.
	names, err := fsys.List(".")
	if err != nil {
		return nil, id, err
	}
	known, foreign := false, ""
	for _, name := range names {
		switch name {
		case identityFile:
			known = true
		case lockFile, identityFile + ".new", certsDir, certsDir + ".new", certsDir + ".expired", "lost+found":
		default:
			foreign = name
		}
	}
	if !known && foreign != "" {
		return nil, id, &DataDirError{ID: explain.DataDirForeign, Dir: abs, Reason: fmt.Sprintf("holds %q but no %s: it is not a node's, or that file was lost; "+
			"name an empty directory, or put the file back", foreign, identityFile)}
	}
	if err := d.acquire(); err != nil {
		return nil, id, err
	}
	if known {
		id, err = d.readIdentity()
		return d, id, err
	}
	if join != nil {
		id, err = join()
	} else {
		id = newCluster()
	}
	if err == nil {
		id, err = d.writeIdentity(id)
	}
	d.minted = err == nil
	return d, id, err
}

// acquire takes the lock. If another process has it, the error names that process.
func (d *dataDir) acquire() error {
	f, err := os.OpenFile(filepath.Join(d.dir, lockFile), os.O_RDWR|os.O_CREATE, 0o640)
	if err != nil {
		return fmt.Errorf("data directory: %w", err)
	}
	if err := tryLock(f); err != nil {
		defer f.Close()
		b := make([]byte, 32)
		n, _ := f.ReadAt(b, 0)
		pid, _ := strconv.Atoi(strings.TrimSpace(string(b[:n])))
		return &DataDirError{ID: explain.DataDirInUse, Dir: d.dir, Pid: pid, Reason: fmt.Sprintf("is in use by process %d: stop that one first, or name another directory", pid)}
	}
	d.lock = f
	if err := f.Truncate(0); err != nil {
		return err
	}
	_, err = f.WriteAt(strconv.AppendInt(nil, int64(os.Getpid()), 10), 0)
	return err
}

func (d *dataDir) readIdentity() (id identity, err error) {
	b, err := readAll(d.fs, identityFile)
	if err != nil {
		return id, err
	}
	refuse := func(format string, args ...any) (identity, error) {
		return identity{}, &DataDirError{ID: explain.DataDirDamaged, Dir: d.dir, Reason: identityFile + " " + fmt.Sprintf(format, args...)}
	}
	if err := json.Unmarshal(b, &id); err != nil {
		return refuse("does not decode (%v): it is damaged; put it back from a copy", err)
	}
	if id.Format > identityFormat {
		_, err := refuse("has format %d, this version reads up to %d: run the version that wrote it", id.Format, identityFormat)
		err.(*DataDirError).ID = explain.DataDirVersion
		return identity{}, err
	}
	if n, err := hex.Decode(id.Cluster[:], []byte(id.ClusterHex[:min(len(id.ClusterHex), 32)])); err != nil || n != 16 || len(id.ClusterHex) != 32 ||
		id.Format < 1 || id.Node == 0 || id.Incarnation == 0 {
		return refuse("lacks a field or has a bad one: it is damaged; put it back from a copy")
	}
	return id, nil
}

// newCluster returns the identity of the first node of a new cluster.
func newCluster() identity {
	var cluster [16]byte
	_, _ = rand.Read(cluster[:]) // never fails: crypto/rand
	return identity{Format: identityFormat, ClusterHex: hex.EncodeToString(cluster[:]), Node: 1, Incarnation: 1}
}

// writeIdentity stores the identity in the directory, and reads it back.
func (d *dataDir) writeIdentity(id identity) (identity, error) {
	b, err := json.MarshalIndent(id, "", "  ")
	if err != nil {
		return id, err
	}
	if err := d.replace(identityFile, append(b, '\n')); err != nil {
		return id, err
	}
	return d.readIdentity()
}

// replace stores b in a file, durably. After a crash the file has its old content or b.
func (d *dataDir) replace(name string, b []byte) error {
	tmp := name + ".new"
	if err := d.fs.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := d.fs.Create(tmp)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(b, 0)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := d.fs.Rename(tmp, name); err != nil {
		return err
	}
	return d.fs.SyncDir(".")
}

// path is the full path of a name in the directory, for libraries that open files themselves.
func (d *dataDir) path(name string) string { return filepath.Join(d.dir, name) }

// exists reports whether a file or directory exists. It returns true if that cannot be found out.
func (d *dataDir) exists(name string) bool {
	_, err := d.fs.Size(name)
	return !errors.Is(err, fs.ErrNotExist)
}

// missing is the error for a file or directory that existed before and is gone.
func (d *dataDir) missing(dir, what string) error {
	return &DataDirError{ID: explain.DataDirDamaged, Dir: d.dir, Reason: fmt.Sprintf("%s (%s) is missing, though it held entries: put it back from a copy. "+
		"Nothing was changed", dir, what)}
}

func (d *dataDir) close() {
	if d.lock != nil {
		_ = d.lock.Close()
	}
	if d.root != nil {
		_ = d.root.Close()
	}
	_ = d.fs.Close()
}

func readAll(fsys storage.FS, name string) ([]byte, error) {
	f, err := fsys.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	b := make([]byte, min(size, 1<<20))
	_, err = f.ReadAt(b, 0)
	return b, err
}

// reportRecovery logs what recovery found when it opened a log, if there is anything to say.
func reportRecovery(log *zap.Logger, r storage.Report) {
	if r.CutBytes > 0 {
		say, why := log.Info, "no later write proves that these bytes were synced, so their records were never acknowledged"
		if r.CutNonZero {
			say, why = log.Warn, "the last write was not synced when the node ended, or it is damaged"
		}
		say("a torn tail was cut", zap.Int64("bytes", r.CutBytes), zap.Uint64("offset", uint64(r.CutOffset)), zap.Uint64("index", uint64(r.CutIndex)),
			zap.String("file", r.CutPath), zap.Int64("position", r.CutPosition), zap.String("why", why))
	}
	for _, d := range r.Damaged {
		log.Error("records are damaged on disk and are not served; all others are", zap.Error(d),
			zap.Uint64("from_offset", uint64(d.Start)), zap.Uint64("to_offset", uint64(d.End)))
	}
	if r.ScannedBytes > 0 {
		log.Debug("log recovered", zap.Bool("clean", r.Clean), zap.Int64("scanned", r.ScannedBytes), zap.Duration("took", r.ScanTime))
	}
}
