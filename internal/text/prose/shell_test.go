package prose

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestQuoteArg(t *testing.T) {
	for word, want := range map[string]string{
		"Az09_@%+=:,./-": "Az09_@%+=:,./-",
		"":               "''",
		"pay.[eu]":       "'pay.[eu]'",
		"a!b":            "'a!b'",
		"grüße":          "'grüße'",
		"it's":           `'it'\''s'`,
		"a\x1b[2J'\n":    `$'a\033\1332J\047\012'`,
	} {
		if got := QuoteArg(word); got != want {
			t.Errorf("%q: got %s, want %s", word, got, want)
		}
	}
}

// The directory has files that an unquoted pattern would match.
func TestShellReadsQuotedWords(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"a", "aab"} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	words := []string{"", "[a]", "{a,b}", "~/a", "$(echo a)", "a\u202eb", "\t1"}
	for c := 1; c < 256; c++ {
		one := string([]byte{byte(c)})
		words = append(words, one, "a"+one+"b")
	}
	line := `printf '%s\0'`
	for _, word := range words {
		line += " " + QuoteArg(word)
	}
	if Printable(line) != line {
		t.Errorf("the command is not printable: %q", line)
	}
	bash := exec.Command("bash", "-c", line)
	bash.Dir = dir
	out, err := bash.Output()
	if err != nil {
		t.Fatal(err)
	}
	if got := strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00"); !slices.Equal(got, words) {
		t.Errorf("got  %q\nwant %q", got, words)
	}
}
