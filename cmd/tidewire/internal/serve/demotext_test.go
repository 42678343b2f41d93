package serve

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

func TestDemoTextInEmptyDirectory(t *testing.T) {
	t.Chdir(t.TempDir())
	text, err := collectText("", filepath.Join(t.TempDir(), "text"))
	if err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(text.path)
	if lines := bytes.Count(got, []byte("\n")); err != nil || lines < 100 || uint64(lines) != text.lines {
		t.Errorf("%s: the file has %d lines: %v", text, lines, err)
	}
}
