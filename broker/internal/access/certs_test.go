package access

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/auth/creds"
)

// A secret that an editor has saved is the same secret, or an error.
func TestSecretAsSaved(t *testing.T) {
	const line = "0123456789abcdef0123456789abcdef"
	for _, x := range []struct{ content, want, complaint string }{
		{content: line, want: line},
		{content: "\ufeff" + line + "\r\n", want: line},
		{content: line + "\r\nb\r\n", want: line + "\nb"},
		{content: line + "\n\x00\xff\r\nb", want: line + "\n\x00\xff\r\nb"}, // random bytes
		{content: "\xfe\xff\x00" + strings.Join(strings.Split(line, ""), "\x00"), complaint: "cluster.secret: the file is in UTF-16"},
		{content: "short\n", complaint: "has 5 characters"},
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, creds.SecretFile), []byte(x.content), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := readSecret(dir)
		if got != x.want || err != nil && !strings.Contains(err.Error(), x.complaint) {
			t.Errorf("%q: got %q, %v", x.content, got, err)
		}
	}
}
