package main

import (
	"encoding/json"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/config"
	"github.com/tidewire/tidewire/internal/text/problem"
)

func TestConfigCheckRefusesPlaceholders(t *testing.T) {
	file := filepath.Join(t.TempDir(), "tidewire.yaml")
	for _, s := range config.Table() {
		if s.Secret {
			clitest.WriteFile(t, file, s.Key+": ${FROM_THE_VAULT}\n")
			newCLI(t, nil).fails(problem.ExitConfig, []string{"config", "check", file}, s.Key+" is an unexpanded placeholder")
		}
	}
}

func TestConfigCommands(t *testing.T) {
	file := filepath.Join(t.TempDir(), "tidewire.yaml")
	clitest.WriteFile(t, file, "limits: {max-requests: 7}\n")
	c := newCLI(t, nil)
	if out := c.ok("config", "check", file); out != "ok\n" {
		t.Errorf("check said %q", out)
	}
	c.env["TIDEWIRE_CONFIG"], c.env["TIDEWIRE_LIMITS_MAX_CURSORS"] = file, "8"
	c.ok("config", "check")
	var shown []shownSetting
	if err := json.Unmarshal([]byte(c.ok("config", "show", "--origin", "--output", "json", "--data", "d")), &shown); err != nil {
		t.Fatal(err)
	}
	got := make(map[string]string)
	for _, s := range shown {
		got[s.Key] = string(s.Value) + " " + s.Origin
	}
	for key, want := range map[string]string{"limits.max-requests": "7 " + file + ":1:10", "limits.max-cursors": "8 TIDEWIRE_LIMITS_MAX_CURSORS",
		"data": `"d" --data`, "listen": `"` + cli.DefaultServer + `" default`, "dev": "false default", "telemetry.sample-ratio": "0.001 default",
		"timeouts.idle": `"2m" default`, "storage.segment-bytes": `"64MiB" default`, "auth.issuers": "[] default"} {
		if got[key] != want {
			t.Errorf("%s is %q, want %q", key, got[key], want)
		}
	}
	c.fails(problem.ExitUsage, []string{"config", "show", "--output", "xml"}, "it is none of text, wide, json, yaml")
	c.env["TIDEWIRE_LIMITS_MAX_CURSOR"] = "8"
	c.fails(problem.ExitConfig, []string{"config", "check"}, "did you mean TIDEWIRE_LIMITS_MAX_CURSORS?")
	delete(c.env, "TIDEWIRE_LIMITS_MAX_CURSOR")
	for name, meant := range map[string]string{"TIDEWIRE_MAX_CURSORS": "TIDEWIRE_LIMITS_MAX_CURSORS", "TIDEWIRE_LOG_LEVL": "TIDEWIRE_LOG_LEVEL", "TIDEWIRE_SERVR": "TIDEWIRE_SERVER",
		"TIDEWIRE_TIMEOUT_DRAIN": "TIDEWIRE_TIMEOUTS_DRAIN"} {
		c.env[name] = "1"
		c.fails(problem.ExitConfig, []string{"config", "check"}, name+": it is not a setting: did you mean "+meant+"?")
		delete(c.env, name)
	}
	c.env["TIDEWIRE_FOO"] = "1" // of somebody else
	c.ok("config", "check")
	delete(c.env, "TIDEWIRE_FOO")
	clitest.WriteFile(t, file, "limts: {}\nlog: {level: loud}\n")
	for _, args := range []string{"server --data d", "dev --temp", "config check", "config show"} {
		c.fails(problem.ExitConfig, strings.Fields(args), "wrong in 2 places", file+":1:1", "did you mean limits?", file+":2:7", "TW-2102")
	}
	var found configChecked
	r := c.run("config", "check", "-o", "json")
	if err := json.Unmarshal([]byte(r.out), &found); err != nil || r.code != problem.ExitConfig || found.OK || len(found.Problems) != 2 ||
		found.Problems[0].Where != file+":1:1" || found.Problems[0].ID != "TW-2102" || !strings.Contains(found.Problems[0].What, "did you mean limits?") {
		t.Errorf("%v: %+v", err, r)
	}
	for _, listen := range []string{"127.0.0.1", "21001"} {
		newCLI(t, nil).fails(problem.ExitUsage, []string{"server", "--data", "d", "--listen", listen}, "give host:port, such as 127.0.0.1:7420 (TW-")
	}
	if out := c.ok("config", "example"); !strings.Contains(out, "#  max-requests: 1024") {
		t.Errorf("example:\n%s", out)
	}
}

// notified reads what the node tells its supervisor.
func notified(t *testing.T, c *net.UnixConn) string {
	t.Helper()
	_ = c.SetReadDeadline(time.Now().Add(20 * time.Second))
	b := make([]byte, 200)
	n, err := c.Read(b)
	if err != nil {
		t.Fatal(err)
	}
	return string(b[:n])
}

// SIGHUP takes over what is right, refuses what is not, and tells the supervisor of each step.
func TestReloadBySignal(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "c.yaml")
	socket, err := os.MkdirTemp("", "tw") // a socket's path is short
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(socket)
	supervisor, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket + "/s", Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer supervisor.Close()
	t.Setenv("NOTIFY_SOCKET", socket+"/s")

	clitest.WriteFile(t, file, "data: "+dir+"/data\nlisten: 127.0.0.1:0\nlimits: {max-requests: 9}\n")
	p := spawn(t, "", "server", "--config", file, "--log-format", "json")
	p.ready()
	if got := notified(t, supervisor); got != "READY=1" {
		t.Errorf("told %q", got)
	}
	reload := func() {
		t.Helper()
		p.signal(syscall.SIGHUP)
		if got := notified(t, supervisor); !strings.HasPrefix(got, "RELOADING=1\nMONOTONIC_USEC=") {
			t.Errorf("told %q", got)
		}
		if got := notified(t, supervisor); got != "READY=1" {
			t.Errorf("told %q", got)
		}
	}
	said := func(words ...string) {
		t.Helper()
		late := time.After(time.Minute) // the log comes through a pipe of its own
		for _, w := range words {
			if !p.err.Await(w, late) {
				t.Fatalf("the log lacks %q:\n%s", w, p.err.String())
			}
		}
	}
	clitest.WriteFile(t, file, "data: "+dir+"/other\nlisten: 127.0.0.1:0\nlimits: {max-requests: 10}\n")
	reload()
	said(`"key":"limits.max-requests","from":"9","to":"10"`, `"setting needs a restart; the node keeps the old value","key":"data"`)
	clitest.WriteFile(t, file, "data: "+dir+"/data\nlimts: {}\nlimits: {max-requests: 0}\n")
	reload()
	said("did you mean limits?", `max-requests: \"0\" is below 1`)
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	reload()
	said("no such file or directory")
	p.signal(syscall.SIGTERM)
	if got := notified(t, supervisor); got != "STOPPING=1" {
		t.Errorf("told %q", got)
	}
	p.ends(0)
}
