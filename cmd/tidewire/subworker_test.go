package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
)

// writingTo runs a command in the background, with out as its output.
func (c *shell) writingTo(out *os.File, args ...string) <-chan result {
	done := make(chan result, 1)
	go func() {
		var err clitest.Buffer
		a := &cli.App{In: strings.NewReader(""), Out: out, Err: &err, Getenv: func(k string) string { return c.env[k] }}
		code := run(a, args)
		out.Close()
		done <- result{code: code, err: err.String()}
	}()
	return done
}

// unprocessed returns the lag of a consumer.
func (c *shell) unprocessed(name string) int {
	c.t.Helper()
	var shown struct{ Lag struct{ Records int } }
	if err := json.Unmarshal([]byte(c.ok("consumer", "show", name, "--json")), &shown); err != nil {
		c.t.Fatal(err)
	}
	return shown.Lag.Records
}

func socketPair() (r, w *os.File, err error) {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err != nil {
		return nil, nil, err
	}
	syscall.CloseOnExec(fds[0])
	syscall.CloseOnExec(fds[1])
	return os.NewFile(uintptr(fds[0]), "reader"), os.NewFile(uintptr(fds[1]), "writer"), nil
}

// startJobs starts a node with the jobs 000 to 099.
func startJobs(t *testing.T) *shell {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), true))
	var lines strings.Builder
	for i := range 100 {
		fmt.Fprintf(&lines, "%03d\n", i)
	}
	c.typing(lines.String()).ok("pub", "jobs.x")
	return c
}

func TestSubKeepsWhatAReaderHasNotRead(t *testing.T) {
	t.Parallel()
	jobs := startJobs(t)
	for name, open := range map[string]func() (r, w *os.File, err error){"pipe": os.Pipe, "socket": socketPair} {
		t.Run("a queue and a "+name, func(t *testing.T) {
			c := &shell{t: t, env: jobs.env}
			r, w, err := open()
			if err != nil {
				t.Fatal(err)
			}
			done := c.writingTo(w, "sub", "jobs.x", "--queue", "q"+name)
			worker := bufio.NewReader(r) // takes all that is in the pipe
			for range 3 {
				if _, err := worker.ReadString('\n'); err != nil {
					t.Fatal(err)
				}
			}
			waitFor(t, "three acks", func() bool { return c.unprocessed("q"+name) <= 97 })
			r.Close()
			if got := <-done; got.code != problem.ExitError || !strings.Contains(got.err, "writing the records failed") {
				t.Errorf("%+v", got)
			}
			if got := c.ok("sub", "jobs.x", "--queue", "q"+name, "--count", "1", "--exec", `cat; echo " $TIDEWIRE_RECORD_DELIVERIES"`); got != "003 1\n" {
				t.Errorf("the next worker gets %q", got)
			}
		})
		t.Run("a group and a "+name, func(t *testing.T) {
			c := &shell{t: t, env: jobs.env}
			r, w, err := open()
			if err != nil {
				t.Fatal(err)
			}
			done := c.writingTo(w, "sub", "jobs.x", "--as", "g"+name, "--count", "100")
			if _, err := io.ReadFull(r, make([]byte, len("000\n001\n002\n00"))); err != nil {
				t.Fatal(err)
			}
			r.Close()
			if got := <-done; got.code != problem.ExitError {
				t.Errorf("%+v", got)
			}
			// Of a socket, the kernel does not tell exactly how much was read.
			if left := c.unprocessed("g" + name); left < 97 || left > 97 && name == "pipe" {
				t.Errorf("%d records are left, want 97", left)
			}

			left := c.unprocessed("g" + name)
			if r, w, err = open(); err != nil {
				t.Fatal(err)
			}
			defer r.Close()
			done = c.writingTo(w, "sub", "jobs.x", "--as", "g"+name, "--count", fmt.Sprint(left))
			rest, _ := io.ReadAll(r)
			if got := <-done; got.code != 0 || len(rest) != 4*left || c.unprocessed("g"+name) != 0 {
				t.Errorf("a reader of the rest gets %d bytes: %+v", len(rest), got)
			}
		})
	}
}

// The process must outlive SIGPIPE, to commit what the reader has taken.
func TestSubCommitsAfterABrokenPipe(t *testing.T) {
	t.Parallel()
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), true))
	c.typing(strings.Repeat(strings.Repeat("x", 100<<10)+"\n", 5)).ok("pub", "jobs.x")
	p := spawn(t, fmt.Sprintf(`"$@" | dd bs=1 count=%d of=/dev/null`, 2*(100<<10+1)),
		"sub", "jobs.x", "--as", "g", "--server", c.env["TIDEWIRE_SERVER"])
	p.ends(0, "writing the records failed")
	if left := c.unprocessed("g"); left != 3 {
		t.Errorf("%d records are left, want 3", left)
	}
}

func TestSubExec(t *testing.T) {
	t.Parallel()
	c := startJobs(t)
	c.ok("stream", "create", "dead")
	dir := t.TempDir()

	t.Run("a record is data", func(t *testing.T) {
		c := &shell{t: t, env: c.env}
		hostile := "$(touch " + dir + "/ran); '\"`touch " + dir + "/ran`\n*"
		c.ok("pub", "jobs.text", hostile+"\x00\xff", "--key", hostile)
		const show = `printf '%s|' "$TIDEWIRE_RECORD_KEY" "$TIDEWIRE_RECORD_SUBJECT" "$TIDEWIRE_RECORD_STREAM" ` +
			`"$TIDEWIRE_RECORD_PARTITION" "$TIDEWIRE_RECORD_OFFSET" "$#"; cat`
		got := c.ok("sub", "jobs.text", "--no-follow", "--exec", show)
		if want := hostile + "|jobs.text|jobs|0|100|0|" + hostile + "\x00\xff"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		if _, err := os.Stat(filepath.Join(dir, "ran")); err == nil {
			t.Error("the shell has run a part of the record")
		}
	})
	t.Run("a key that fits in no variable", func(t *testing.T) {
		c := &shell{t: t, env: c.env}
		c.typing(`{"subject":"jobs.binary","key":"a\u0000b","value":"v"}`).ok("pub", "--from-json")
		c.fails(problem.ExitError, []string{"sub", "jobs.binary", "--no-follow", "--exec", "true"}, "zero byte", "--json")
		if got := c.ok("sub", "jobs.binary", "--no-follow", "--json", "--exec", "cat"); !strings.Contains(got, `"key":"a\u0000b"`) {
			t.Errorf("got %q", got)
		}
	})
	t.Run("a queue redelivers a failed job, and then dead-letters it", func(t *testing.T) {
		c := &shell{t: t, env: c.env}
		c.ok("consumer", "create", "q", "--queue", "--filter", "jobs.x", "--backoff", "1ms", "--max-deliveries", "2", "--dead-letter", "dead.x")
		const work = `case $(cat)/$TIDEWIRE_RECORD_DELIVERIES in 001/1) exit 1;; 002/*) exit 7;; esac`
		r := c.run("sub", "jobs.x", "--queue", "q", "--count", "99", "--exec", work)
		if r.code != 0 || !strings.Contains(r.err, "the job at offset 1 of jobs/0, delivery 1") {
			t.Errorf("%+v", r)
		}
		if got := c.ok("sub", "dead.x", "--count", "1", "--format", "%v %h"); !strings.HasPrefix(got, "002 ") || !strings.Contains(got, "exit status 7") {
			t.Errorf("the dead letter is %q", got)
		}
		waitFor(t, "the end of the dead job", func() bool { return c.unprocessed("q") == 0 })
	})
	t.Run("a command that cannot run uses up no delivery", func(t *testing.T) {
		c := &shell{t: t, env: c.env}
		c.ok("consumer", "create", "once", "--queue", "--filter", "jobs.x", "--max-deliveries", "1")
		for _, command := range []string{dir + "/mistyped", dir} {
			c.fails(problem.ExitError, []string{"sub", "jobs.x", "--queue", "once", "--exec", command}, "sh cannot run")
		}
		c.fails(problem.ExitUsage, []string{"sub", "jobs.x", "--queue", "once", "--exec", ""}, "needs a command")
		r, w, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		r.Close()
		if got := <-c.writingTo(w, "sub", "jobs.x", "--queue", "once", "--exec", "cat"); !strings.Contains(got.err, "has exited") {
			t.Errorf("with a closed output: %+v", got)
		}
		if got := c.ok("sub", "jobs.x", "--queue", "once", "--count", "1", "--exec", "cat"); got != "000" {
			t.Errorf("the first job is %q", got)
		}
	})
	t.Run("a group stops at a failed record", func(t *testing.T) {
		c := &shell{t: t, env: c.env}
		c.fails(problem.ExitError, []string{"sub", "jobs.x", "--as", "g", "--exec", `[ $(cat) != 002 ]`}, "offset 2 of jobs/0", "exit status 1")
		if left := c.unprocessed("g"); left != 98 {
			t.Errorf("%d records are left, want 98", left)
		}
	})
}

func TestSubExecKeepsALongJob(t *testing.T) {
	t.Parallel()
	n := clitest.StartNode(t, t.TempDir(), true)
	c := newCLI(t, n)
	c.ok("pub", "jobs.x", "long")
	c.ok("consumer", "create", "q", "--queue", "--filter", "jobs.x", "--ack-wait", "1s", "--backoff", "1ms")
	gate := filepath.Join(t.TempDir(), "gate")
	if err := syscall.Mkfifo(gate, 0o600); err != nil {
		t.Fatal(err)
	}
	p := spawn(t, "", "sub", "jobs.x", "--queue", "q", "--server", n.Addr().String(), "--exec", "echo begun; cat "+gate)
	if line := p.line(); line != "begun" {
		t.Fatalf("%q: %s", line, p.err.String())
	}
	cl, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	other, err := cl.Queue(t.Context(), "q", "jobs.x", client.OnDemand())
	if err != nil {
		t.Fatal(err)
	}
	if got, err := other.Fetch(t.Context(), 1, 2*time.Second); len(got) > 0 || err != nil {
		t.Errorf("another worker gets %d jobs: %v", len(got), err)
	}

	// A signal lets the job finish.
	p.signal(syscall.SIGTERM)
	clitest.WriteFile(t, gate, "")
	p.ends(0)
	if left := c.unprocessed("q"); left != 0 {
		t.Errorf("%d jobs are left", left)
	}
}
