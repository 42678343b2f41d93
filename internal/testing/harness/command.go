package harness

import (
	"bytes"
	"context"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// Command is a program that a test runs until it ends.
type Command struct {
	Dir     string // default: the root of the module
	Env     []string
	Stdin   string
	Timeout time.Duration // default Timeout
	Args    []string
}

// Run returns the standard output of the command. If the command fails, so does the test, which shows all output.
func (c Command) Run(t testing.TB) string {
	t.Helper()
	out, said, err := c.try(t)
	if err != nil {
		const most = 4 << 10
		if len(out) > most {
			out = "... " + out[len(out)-most:]
		}
		t.Fatalf("%s: %v\n%s%s", strings.Join(c.Args, " "), err, said, out)
	}
	return out
}

func (c Command) try(t testing.TB) (out, said string, err error) {
	t.Helper()
	if c.Dir == "" {
		c.Dir, err = Root()
		if err != nil {
			t.Fatal(err)
		}
	}
	if c.Timeout == 0 {
		c.Timeout = Timeout
	}
	ctx, cancel := context.WithTimeout(context.Background(), c.Timeout)
	defer cancel()
	cmd := exec.Command(c.Args[0], c.Args[1:]...)
	cmd.Dir, cmd.Env, cmd.Stdin = c.Dir, append(cmd.Environ(), c.Env...), strings.NewReader(c.Stdin)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	cmd.WaitDelay = 5 * time.Second
	if err := start(cmd); err != nil {
		return "", "", err
	}
	stop := context.AfterFunc(ctx, func() { killGroup(cmd.Process.Pid) })
	err = cmd.Wait()
	if !stop() && err != nil {
		err = ctx.Err()
	}
	return stdout.String(), stderr.String(), err
}

// Python runs an example from docs/examples/python.
func Python(t testing.TB, example, stdin string, args ...string) string {
	t.Helper()
	if _, err := exec.LookPath("python3"); err != nil {
		t.Fatal("the examples need python3: install the package python3-minimal")
	}
	return Command{
		Args:  append([]string{"python3", filepath.Join("docs/examples/python", example)}, args...),
		Stdin: stdin,
	}.Run(t)
}

// Fail returns the standard error of a command that must fail.
func (c Command) Fail(t testing.TB) string {
	t.Helper()
	out, said, err := c.try(t)
	if err == nil {
		t.Fatalf("%s has succeeded:\n%s%s", strings.Join(c.Args, " "), said, out)
	}
	return said
}
