package test

import (
	"bufio"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// withCurl adds the pages that use curl to TestDocuments. The build tag curl sets it.
var withCurl bool

// TestDocuments runs the commands in README.md and in every page under docs/, from the top. A command is a line that begins with "$ ", in an
// indented block or in a block fenced as console. In a console block, the lines below a command are its output: they must appear in that order,
// and … stands for any text.
//
// Each page has a directory of its own, with a link to the module's build/, and tidewire on the PATH. If the page says "Save this as `NAME`:"
// before a block, the directory has that file. Some commands are special:
//
//   - make runs in the root of the module. make demo gets a short text, through the environment.
//   - make test, test-system, sim, bench, summary and profile are only checked with make -n, since they take long or run this test.
//   - tidewire dev and tidewire server run until the page ends, while the commands below them run.
func TestDocuments(t *testing.T) {
	t.Parallel()
	root, err := harness.Root()
	if err != nil {
		t.Fatal(err)
	}
	pages := []string{"README.md"}
	err = filepath.WalkDir(filepath.Join(root, "docs"), func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() && strings.HasSuffix(path, ".md") {
			page, _ := filepath.Rel(root, path)
			pages = append(pages, page)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, page := range pages {
		text, err := os.ReadFile(filepath.Join(root, page))
		if err != nil {
			t.Fatal(err)
		}
		steps := stepsOf(string(text))
		if page == "README.md" {
			for _, needed := range []string{"make demo", "make test"} {
				if !slices.ContainsFunc(steps, func(s step) bool { return s.command == needed }) {
					t.Errorf("README.md does not say: $ %s", needed)
				}
			}
		}
		needsCurl := slices.ContainsFunc(steps, func(s step) bool { return strings.Contains(s.command, "curl ") })
		if len(steps) > 0 && (withCurl || !needsCurl) {
			t.Run(page, func(t *testing.T) { runPage(t, root, steps, text) })
		}
	}
}

func runPage(t *testing.T, root string, steps []step, text []byte) {
	demo := filepath.Join(harness.Dir(t), "text")
	if err := os.WriteFile(demo, text, 0o600); err != nil {
		t.Fatal(err)
	}
	dir := harness.Dir(t)
	if err := os.Symlink(filepath.Join(root, "build"), filepath.Join(dir, "build")); err != nil {
		t.Fatal(err)
	}
	for _, file := range regexp.MustCompile("(?s)Save this as `([\\w.]+)`:\n\n```\\w*\n(.*?)```").FindAllSubmatch(text, -1) {
		if err := os.WriteFile(filepath.Join(dir, string(file[1])), file[2], 0o600); err != nil {
			t.Fatal(err)
		}
	}
	nodes := make(map[string]<-chan struct{}) // by data directory: closed when the last process there has ended
	env := []string{"PATH=" + filepath.Join(root, "build") + ":" + os.Getenv("PATH"), "XDG_CONFIG_HOME=" + filepath.Join(dir, "config")}
	for _, s := range steps {
		run := harness.Command{Args: []string{"bash", "-euo", "pipefail", "-c", s.command}, Dir: dir, Env: env, Timeout: 3 * harness.Timeout}
		_, verb, _ := strings.Cut(s.command, "tidewire ")
		target, isMake := strings.CutPrefix(s.command, "make ")
		target, _, _ = strings.Cut(target, " ")
		switch {
		case isMake && slices.Contains([]string{"test", "test-system", "sim", "bench", "summary", "profile"}, target):
			run.Args[len(run.Args)-1], run.Dir = "make -n "+strings.TrimPrefix(s.command, "make "), root
		case isMake:
			run.Env, run.Dir = append(env, "FILE="+demo), root
		case verb == "dev" || strings.HasPrefix(verb, "dev ") || strings.HasPrefix(verb, "server "):
			data := ""
			if said := regexp.MustCompile(`--data (\S+)`).FindStringSubmatch(s.command); said != nil {
				data = said[1]
			}
			if last := nodes[data]; last != nil {
				select {
				case <-last: // the page has stopped it, which may take a moment
				case <-time.After(harness.Timeout):
					t.Fatalf("$ %s\nthe node that the page has started before on this directory still runs", s.command)
				}
			}
			nodes[data] = startNode(t, dir, s.command, env)
			continue
		}
		began := time.Now()
		out := run.Run(t)
		t.Logf("$ %s (%.1f s)\n%s", s.command, time.Since(began).Seconds(), out)
		s.check(t, out)
	}
}

// step is one command of a page, without its prompt, and the lines below it.
type step struct {
	command string
	prints  []string
}

// stepsOf returns the commands of a page.
func stepsOf(text string) (steps []step) {
	console, open := false, false
	for line := range strings.Lines(text) {
		line = strings.TrimRight(line, "\n")
		if strings.HasPrefix(line, "```") {
			console, open = line == "```console", false
			continue
		}
		prefix := "    $ "
		if console {
			prefix = "$ "
		}
		if command, ok := strings.CutPrefix(line, prefix); ok {
			steps = append(steps, step{command: command})
			open = console
		} else if open && strings.TrimSpace(line) != "" {
			s := &steps[len(steps)-1]
			s.prints = append(s.prints, line)
		}
	}
	return steps
}

// check fails the test unless out has the lines that the page shows, in that order.
func (s *step) check(t *testing.T, out string) {
	t.Helper()
	lines := strings.Split(out, "\n")
	for _, want := range s.prints {
		parts := strings.Split(strings.TrimRight(want, " "), "…")
		for i := range parts {
			parts[i] = regexp.QuoteMeta(parts[i])
		}
		pattern := regexp.MustCompile("^" + strings.Join(parts, ".*") + "$")
		at := slices.IndexFunc(lines, func(l string) bool { return pattern.MatchString(strings.TrimRight(l, " \r")) })
		if at < 0 {
			t.Errorf("$ %s\nprints\n%s\nwithout this line of the page:\n%s", s.command, out, want)
			return
		}
		lines = lines[at+1:]
	}
}

// exitRemoved is the exit code of a node that has left its cluster.
const exitRemoved = 80

// startNode runs a node of a page until the page ends, or kills or removes it. The result is closed when the process has ended. Without --listen
// the node has the default address.
func startNode(t *testing.T, dir, command string, env []string) <-chan struct{} {
	t.Helper()
	address := "127.0.0.1:7420"
	if said := regexp.MustCompile(`--listen (\S+)`).FindStringSubmatch(command); said != nil {
		address = said[1]
	}
	awaitFree(t, address)
	cmd := exec.Command("bash", "-c", "exec "+command)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), env...)
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ready := make(chan bool, 1)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		sc := bufio.NewScanner(stdout)
		for sc.Scan() {
			if strings.Contains(sc.Text(), address) {
				select {
				case ready <- true:
				default:
				}
			}
		}
		close(ready)
		_ = cmd.Wait() // the result is in ProcessState
	}()
	t.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		var late atomic.Bool
		stop := time.AfterFunc(harness.Timeout, func() { late.Store(true); _ = cmd.Process.Kill() })
		defer stop.Stop()
		<-ended
		// If the process was killed before, the page has killed it.
		state := cmd.ProcessState
		if late.Load() || !state.Success() && state.ExitCode() != exitRemoved && state.String() != "signal: killed" {
			t.Errorf("the page's node at %s, after SIGTERM: %v", address, state)
		}
	})
	select {
	case up := <-ready:
		if !up {
			t.Fatal("the page's node ended before it was ready")
		}
	case <-time.After(harness.Timeout):
		t.Fatalf("the page's node was not ready within %v", harness.Timeout)
	}
	return ended
}

// awaitFree waits until no process listens on the address. A node that the page has killed may take a moment to end.
func awaitFree(t *testing.T, address string) {
	t.Helper()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(harness.Timeout); ; <-tick.C {
		l, err := net.Listen("tcp", address)
		if err == nil {
			if err := l.Close(); err != nil {
				t.Fatal(err)
			}
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("the page's node needs this address: stop the process that listens on it: %v", err)
		}
	}
}
