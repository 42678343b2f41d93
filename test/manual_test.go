package test

import (
	"io/fs"
	"strings"
	"testing"
)

// The README links to the index, so each page is two clicks away from it.
func TestIndexListsEveryPage(t *testing.T) {
	t.Parallel()
	files := repository(t)
	index := textOf(t, files, "docs/README.md")
	for _, pattern := range []string{"docs/*.md", "docs/guides/*.md", "docs/reference/*.md"} {
		for _, page := range pagesMatching(t, files, pattern) {
			if name := strings.TrimPrefix(page, "docs/"); name != "README.md" && !strings.Contains(index, "]("+name+")") {
				t.Errorf("docs/README.md has no link to %s", name)
			}
		}
	}
}

func pagesMatching(t *testing.T, files fs.FS, pattern string) []string {
	t.Helper()
	pages, err := fs.Glob(files, pattern)
	if err != nil || len(pages) == 0 {
		t.Fatalf("no page matches %s: %v", pattern, err)
	}
	return pages
}
