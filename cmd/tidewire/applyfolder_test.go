//go:build !race

package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
)

func TestApplyFolder(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	const a, b = "streams:\n  a:\n", "streams:\n  b:\n"
	type files map[string]string // "-> NAME" is a link
	for _, row := range []struct {
		about         string
		files         files
		more          string // another -f
		streams, says string // without streams, the command fails
	}{
		{"the order", files{"2.yaml": a, "1.YML": b}, "", "b a", ""},
		{"other files", files{"a.yaml": a, "a.yaml~": a, "._a.yaml": "\x00", ".#a.yaml": "-> gone", "doc/README.md": "?"}, "", "a", ""},
		{"a ConfigMap", files{"..2027/a.yaml": a, "..data": "-> ..2027", "a.yaml": "-> ..data/a.yaml"}, "", "a", ""},
		{"one file three times", files{"a.yaml": a, "link.yaml": "-> a.yaml"}, "a.yaml", "a", ""},
		{"a subfolder", files{"a.yaml": a, "sub/eu/b.yaml": b}, "", "a", "subfolder DIR/sub are left out"},
		{"a given subfolder", files{"a.yaml": a, "sub/b.yaml": b}, "sub", "a b", ""},
		{"no file", nil, "", "", "the folder DIR has no .yaml"},
		{"no file in one of two", files{"a.yaml": a, "sub/.keep": ""}, "sub", "", "the folder DIR/sub has no .yaml"},
		{"an empty file", files{"a.yaml": a, "b.yaml": ""}, "", "", "DIR/b.yaml: it has none of the sections"},
		{"a broken link", files{"a.yaml": a, "b.yaml": "-> gone"}, "", "", "DIR/b.yaml"},
		{"a name twice", files{"a.yaml": a, "b.yaml": a}, "", "", "DIR/b.yaml:2: stream a is already defined at DIR/a.yaml:2"},
	} {
		dir := t.TempDir()
		for name, text := range row.files {
			name = filepath.Join(dir, name)
			err := os.MkdirAll(filepath.Dir(name), 0o700)
			if target, link := strings.CutPrefix(text, "-> "); link {
				err = errors.Join(err, os.Symlink(target, name))
			} else {
				err = errors.Join(err, os.WriteFile(name, []byte(text), 0o600))
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		args := []string{"apply", "--prune", "--dry-run", "-f", dir}
		if row.more != "" {
			args = append(args, "-f", filepath.Join(dir, row.more))
		}
		r := c.run(args...)
		var streams []string
		for line := range strings.SplitSeq(r.out, "\n") {
			if name, ok := strings.CutPrefix(line, "+ stream "); ok {
				streams = append(streams, name)
			}
		}
		said := strings.Join(strings.Fields(strings.ReplaceAll(r.err, dir, "DIR")), " ")
		saysRight := strings.Contains(said, row.says) && (said == "") == (row.says == "")
		if strings.Join(streams, " ") != row.streams || !saysRight || (r.code == problem.ExitConfig) != (row.streams == "") {
			t.Errorf("%s: %+v, want the streams %q and the message %q", row.about, r, row.streams, row.says)
		}
	}
	// With this directive, the shells offer folders, and files with these extensions.
	if r := c.run("__complete", "apply", "-f", ""); r.out != "yaml\nyml\n:8\n" {
		t.Errorf("the completion: %+v", r)
	}
}
