package test

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

var (
	fencedCode  = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	inlineCode  = regexp.MustCompile("`[^`\n]*`")
	linkTarget  = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading     = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor = regexp.MustCompile(`[^\pL\pN _-]`)
)

// TestLinks checks that each link of a Markdown page leads to a file of the repository, and to a heading if it names one. It leaves out
// links to other sites.
func TestLinks(t *testing.T) {
	t.Parallel()
	files := repository(t)
	pages := pagesOf(t, files)
	for page, text := range pages {
		for _, link := range linkTarget.FindAllStringSubmatch(inlineCode.ReplaceAllString(text, ""), -1) {
			if strings.Contains(link[1], ":") {
				continue
			}
			file, anchor, _ := strings.Cut(link[1], "#")
			target := page
			if file != "" {
				target = path.Join(path.Dir(page), file)
			}
			if _, err := fs.Stat(files, target); err != nil {
				t.Errorf("%s links to %s: %v", page, link[1], err)
			} else if anchor != "" && !slices.Contains(anchorsOf(pages[target]), anchor) {
				t.Errorf("%s links to %s, but %s has no such heading", page, link[1], target)
			}
		}
	}
}

func TestTestingGuideHasItsExample(t *testing.T) {
	t.Parallel()
	const page, source = "docs/guides/testing.md", "test/example/orders_test.go"
	files := repository(t)
	_, code, _ := strings.Cut(textOf(t, files, source), "\npackage example\n\n")
	if code == "" || !strings.Contains(textOf(t, files, page), "```go\n"+code+"```\n") {
		t.Errorf("%s and %s differ", page, source)
	}
}

func TestGoClientGuideHasTestedCode(t *testing.T) {
	t.Parallel()
	files := repository(t)
	source := textOf(t, files, "test/example/goclient_test.go") + textOf(t, files, "docs/examples/traces/main.go")
	source = strings.ReplaceAll(source, "\t", "")
	guides := textOf(t, files, "docs/guides/go-client.md") + textOf(t, files, "docs/guides/consumers.md")
	for _, rest := range strings.Split(guides, "```go\n")[1:] {
		if code, _, _ := strings.Cut(rest, "```"); !strings.Contains(source, strings.ReplaceAll(code, "\t", "")) {
			t.Errorf("no test runs this example:\n%s", code)
		}
	}
}

func repository(t *testing.T) fs.FS {
	t.Helper()
	root, err := harness.Root()
	if err != nil {
		t.Fatal(err)
	}
	return os.DirFS(root)
}

func textOf(t *testing.T, files fs.FS, name string) string {
	t.Helper()
	text, err := fs.ReadFile(files, name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// pagesOf returns the project's own Markdown pages by path, without their blocks of code.
func pagesOf(t *testing.T, files fs.FS) map[string]string {
	t.Helper()
	pages := make(map[string]string)
	err := fs.WalkDir(files, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && slices.Contains([]string{".git", ".terraform", "build", "node_modules"}, d.Name()):
			return fs.SkipDir
		case strings.HasSuffix(name, ".md"):
			pages[name] = fencedCode.ReplaceAllString(textOf(t, files, name), "")
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return pages
}

// anchorsOf returns the names that GitHub gives to the headings of a page.
func anchorsOf(text string) (anchors []string) {
	for _, h := range heading.FindAllStringSubmatch(text, -1) {
		anchors = append(anchors, strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(h[1]), ""), " ", "-"))
	}
	return anchors
}
