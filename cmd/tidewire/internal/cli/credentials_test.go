package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/auth/creds"
)

// TestExposedSecrets: a command warns of secrets that every user can read.
func TestExposedSecrets(t *testing.T) {
	a, dir := clitest.Authority(t)
	token := filepath.Join(filepath.Dir(dir), "token")
	clitest.WriteFile(t, token, creds.NewToken(creds.FingerprintOf(a.Certificate())).String())
	key := filepath.Join(dir, creds.Client.KeyFile())
	reachable := true // by other users; if the machine's directory for temporary files is private, no file in it is exposed
	for path := filepath.Dir(token); path != "/"; path = filepath.Dir(path) {
		own := strings.HasPrefix(path, filepath.Clean(os.TempDir())+"/")
		if own && os.Chmod(path, 0o755) != nil {
			t.Fatalf("the mode of %s cannot be changed", path)
		}
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		reachable = reachable && info.Mode()&1 != 0
	}
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	exposed := func() int {
		source := ProofSource{Certs: dir, TokenFile: token}
		p, err := source.Open()
		if err != nil {
			t.Fatal(err)
		}
		return len(source.exposed(p))
	}
	for _, x := range []struct {
		file string
		mode os.FileMode
		want int
	}{{token, 0o600, 0}, {token, 0o640, 0}, {token, 0o644, 1}, {key, 0o644, 2}, {dir, 0o700, 1}} {
		if err := os.Chmod(x.file, x.mode); err != nil {
			t.Fatal(err)
		}
		want := x.want
		if !reachable {
			want = 0
		}
		if got := exposed(); got != want {
			t.Errorf("after chmod %o %s: %d files, want %d", x.mode, x.file, got, want)
		}
	}
}

// TestTokenFromPipe: a command that connects several times reads its secrets once. A pipe, as in --token-file <(...), gives them only once.
func TestTokenFromPipe(t *testing.T) {
	a, _ := clitest.Authority(t)
	token := creds.NewToken(creds.FingerprintOf(a.Certificate())).String()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if _, err := w.WriteString(token); errors.Join(err, w.Close()) != nil {
		t.Fatal("the token was not written:", err)
	}
	verb := &cobra.Command{}
	cn := (&App{Err: io.Discard, Getenv: os.Getenv}).Connection(verb)
	if err := verb.ParseFlags([]string{"--server", "127.0.0.1", "--token-file", fmt.Sprintf("/dev/fd/%d", r.Fd())}); err != nil {
		t.Fatal(err)
	}
	for try := 1; try <= 2; try++ {
		if err := cn.Check(); err != nil || cn.Proof.first.Text != token {
			t.Fatalf("connection %d does not have the token; error: %v", try, err)
		}
	}
}
