package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
	"golang.org/x/sys/unix"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

// Text with a C0 control, DEL, a C1 control and a bidirectional override, and how a terminal shows it.
const (
	controls        = "é\x1b]0;t\a\x1b[31m\r\x7f\u009b\u202e日"
	controlsEscaped = `é\x1b]0;t\a\x1b[31m\r\u007f\u009b\u202e日`
)

// terminal is tidewire in a process of its own, on a pseudo-terminal.
type terminal struct {
	cmd    *exec.Cmd
	keys   io.Writer
	screen clitest.Buffer
	closed chan struct{}
}

func (c *shell) onTerminal(args ...string) *terminal {
	c.t.Helper()
	must := func(err error) {
		c.t.Helper()
		if err != nil {
			c.t.Fatal(err)
		}
	}
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	must(err)
	fd := int(master.Fd())
	must(unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0))
	must(unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: 40, Col: 300}))
	number, err := unix.IoctlGetUint32(fd, unix.TIOCGPTN)
	must(err)
	tty, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	must(err)
	defer tty.Close()
	self, err := os.Executable()
	must(err)
	term := &terminal{cmd: exec.Command(self, args...), keys: master, closed: make(chan struct{})}
	term.cmd.Env = append(c.environ(), asBinary+"=1", "TERM=xterm", "GORACE="+os.Getenv("GORACE"))
	term.cmd.Stdin, term.cmd.Stdout, term.cmd.Stderr = tty, tty, tty
	term.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	must(term.cmd.Start())
	go func() {
		_, _ = io.Copy(&term.screen, master) // ends with EIO when the process has ended
		_ = term.cmd.Wait()
		close(term.closed)
	}()
	c.t.Cleanup(func() {
		_ = term.cmd.Process.Kill()
		<-term.closed
		master.Close()
	})
	return term
}

// all waits for the end of the process, and returns what it has written.
func (t *terminal) all() string {
	<-t.closed
	return strings.ReplaceAll(t.screen.String(), "\r\n", "\n") // the terminal adds CR
}

func wantHarmless(t *testing.T, what any, got string) {
	t.Helper()
	if !utf8.ValidString(got) || strings.ContainsAny(got, "\x1b\a\r\x7f\u009b\u202e") {
		t.Errorf("%q lets control characters through: %q", what, got)
	}
}

func TestControlCharacters(t *testing.T) {
	dir := t.TempDir()
	n := clitest.StartNode(t, dir, true)
	c := newCLI(t, n)
	c.env["NO_COLOR"] = "1"
	key, value := "k"+controls, "v"+controls+"\xff"
	c.ok("kv", "create", "kv")
	c.ok("kv", "put", "kv", key, value)
	c.ok("stream", "create", "odd", "--subject", "odd.\u202e")
	c.ok("pub", "odd.\u202e", controls, "--key", controls, "--header", "h\u009b="+controls)
	cl, err := client.Connect(t.Context(), n.Addr().String(), client.WithName("bill\x1b[31m\u009b"))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	member, err := cl.Consumer(t.Context(), "billing", "odd.\u202e")
	if err != nil {
		t.Fatal(err)
	}
	defer member.Close()

	shows := func(want string, args ...string) {
		t.Helper()
		got := c.onTerminal(args...).all()
		if wantHarmless(t, args, got); !strings.Contains(got, want) {
			t.Errorf("%q lacks %s: %q", args, want, got)
		}
	}
	shows("k"+controlsEscaped+"\n", "kv", "ls", "kv")
	shows("v"+controlsEscaped+`\xff`+"\n", "kv", "get", "kv", key)
	shows("v"+controlsEscaped+`\xff`+"\n", "kv", "history", "kv", key)
	shows("k"+controlsEscaped+"  v"+controlsEscaped, "kv", "watch", "kv", "--count", "1")
	shows(controlsEscaped+"\n", "sub", "odd.*", "--no-follow")
	shows(`odd.\u202e  `+controlsEscaped, "sub", "odd.*", "--no-follow", "-o", "wide")
	shows(`h\u009b=`+controlsEscaped, "sub", "odd.*", "--no-follow", "--format", "%h")
	shows(`odd.\u202e`, "stream", "ls")
	shows(`bill\x1b[31m\u009b`, "consumer", "show", "billing")
	shows("key x"+controlsEscaped+" has no value", "kv", "get", "kv", "x"+controls)
	shows(`odd.\u202e`, "stream", "create", "other", "--subject", "odd.*") // the node names the subject that overlaps

	t.Run("JSON and YAML keep their values", func(t *testing.T) {
		var record struct{ Subject, Key, Value string }
		got := c.onTerminal("sub", "odd.*", "--no-follow", "--quiet", "--json").all()
		wantHarmless(t, "sub --json", got)
		if err := json.Unmarshal([]byte(got), &record); err != nil || record.Subject != "odd.\u202e" || record.Key != controls || record.Value != controls {
			t.Errorf("%q: %+q, %v", got, record, err)
		}
		for _, key := range []string{"\u202e", "a\u0085b", "two\nlines\u202e", key} {
			c.ok("kv", "put", "kv", key, key)
			for format, decode := range map[string]func([]byte, any) error{"json": json.Unmarshal, "yaml": yaml.Unmarshal} {
				got := c.onTerminal("kv", "get", "kv", key, "-o", format).all()
				wantHarmless(t, format, got)
				if err := decode([]byte(got), &record); err != nil || record.Key != key || record.Value != key {
					t.Errorf("%q: %+q, %v", got, record, err)
				}
			}
		}
	})

	t.Run("a pipe gets exact bytes only where they are the purpose", func(t *testing.T) {
		c.ok("kv", "create", "one")
		c.ok("kv", "put", "one", key, value)
		for _, x := range [][]string{
			{value + "\n", "kv", "get", "one", key},
			{key + "\n", "kv", "ls", "one"},
			{key + "  " + value + "\n", "kv", "watch", "one", "--count", "1"},
			{value + "\n", "sub", "one", "--no-follow"},
			{key + "\x00", "sub", "one", "--no-follow", "--format", `%k\0`},
		} {
			if got := c.ok(x[1:]...); got != x[0] {
				t.Errorf("%q prints %q, want %q", x[1:], got, x[0])
			}
		}
		for _, args := range [][]string{{"sub", "one", "--no-follow", "-o", "wide"}, {"stream", "show", "odd"}, {"__complete", "sub", ""}} {
			got := c.ok(args...)
			if wantHarmless(t, args, got); !strings.Contains(got, `\u202e`) {
				t.Errorf("%q prints %q", args, got)
			}
		}
	})

	t.Run("only the colours of the command stay", func(t *testing.T) {
		got := c.onTerminal("kv", "get", "kv", "x"+controls, "--color", "always").all()
		rest, red := strings.CutPrefix(got, "\x1b[31merror ")
		if wantHarmless(t, "an error", strings.Replace(rest, ":\x1b[0m", "", 1)); !red {
			t.Errorf("an error is not red: %q", got)
		}
	})

	t.Run("top", func(t *testing.T) {
		top := c.onTerminal("top", "consumers")
		for _, x := range [][2]string{{"billing", "\r"}, {`\u202e`, "q"}} {
			waitFor(t, x[0], func() bool { return strings.Contains(top.screen.String(), x[0]) })
			fmt.Fprint(top.keys, x[1])
		}
		if got := top.all(); strings.ContainsAny(got, "\u009b\u202e") || strings.Contains(got, "\x1b[31m") {
			t.Errorf("top shows %q", got)
		}
	})

	clitest.StopNode(t, n)
	shows(`odd.\u202e`, "log", "dump", dir)
}

// The log of a node names what its operator and its clients gave it.
func TestControlCharactersInTheLog(t *testing.T) {
	for _, format := range []string{"text", "json"} {
		c := newCLI(t, nil)
		c.env["NO_COLOR"] = "1"
		dir := t.TempDir() + "/a\u202e"
		node := c.onTerminal("server", "--dev", "--listen", "127.0.0.1:0", "--data", dir, "--log-format", format)
		waitFor(t, "the node", func() bool { return strings.Contains(node.screen.String(), "ready 127.") })
		_ = node.cmd.Process.Signal(os.Interrupt) // at Ctrl-C, the terminal would discard the lines that are not read yet
		got := node.all()
		if wantHarmless(t, format, got); !strings.Contains(got, `/a\u202e"`) {
			t.Errorf("the log lacks the data directory: %q", got)
		}
	}
}
