package access

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
)

// token create leaves no file that other users can read.
func TestTokenFileIsPrivate(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "token"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := f.Chmod(0o644); err != nil {
		t.Fatal(err)
	}
	a := &cli.App{Out: f}
	a.EscapeOutput()
	if err := restrictToOwner(a.Out); err != nil {
		t.Fatal(err)
	}
	if info, err := f.Stat(); err != nil || info.Mode()&0o007 != 0 {
		t.Errorf("after token create: %v, %v", info, err)
	}
}
