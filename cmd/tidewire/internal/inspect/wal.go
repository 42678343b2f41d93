package inspect

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/tidewire/tidewire/storage"
)

// addWAL overlays the logs with the records that a crashed node has left in its write-ahead log. If that log cannot be
// read, it sets WALError.
func (s *Logs) addWAL() error {
	logs, err := filepath.Abs(s.base)
	if err == nil {
		logs, err = filepath.EvalSymlinks(logs)
	}
	if err != nil {
		return cannotLook(s.base, err)
	}
	// data is the node's data directory, and dir the path of s.base in it.
	data := logs
	dir := "."
	switch up := filepath.Dir(logs); {
	case s.isDataDir:
	case filepath.Base(logs) == "partitions":
		data = up
		dir = "partitions"
	case filepath.Base(up) == "partitions":
		data = filepath.Dir(up)
		dir = "partitions/" + filepath.Base(logs)
	}
	files, err := storage.ReadFS(data)
	if err != nil {
		return cannotLook(data, err)
	}
	defer files.Close()
	var identity struct{ WAL uint32 }
	if b, err := os.ReadFile(filepath.Join(data, "node.json")); err == nil {
		_ = json.Unmarshal(b, &identity) // the WAL has a second copy of its id
	}
	view, found, err := storage.ViewWAL(files, identity.WAL, s.fs.FS, dir)
	if errors.Is(err, fs.ErrPermission) {
		return cannotLook(data, err)
	}
	s.WALError = err
	if err == nil {
		s.fs.FS = view
	}
	if found.Corrupt {
		s.WALError = errors.New("the write-ahead log is corrupt, or " + storage.WALNote + " is missing")
	}
	if s.WALError != nil {
		s.WALError = fmt.Errorf("%w, so the logs may lack their last records", s.WALError)
	}
	return nil
}
