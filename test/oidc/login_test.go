//go:build oidc

package oidc

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

var userCode = regexp.MustCompile(`the code (\S+)`)

// A person signs in by the device flow. Later commands renew the token, each in a process of its own.
func TestLogin(t *testing.T) {
	c := startCluster(t)
	c.issuer.setLifetime(t, shortLifetime)
	env := []string{"XDG_CONFIG_HOME=" + t.TempDir()}
	tidewire := func(args ...string) harness.Command {
		return harness.Command{Args: append([]string{c.binary}, args...), Env: env}
	}
	tidewire("context", "add", "prod", "--server", c.Addresses(), "--ca", c.ca).Run(t)
	tidewire("whoami").Fail(t)

	login := exec.CommandContext(harness.Context(t), c.binary, "login")
	login.Env = append(login.Environ(), env...)
	out, err := login.StdoutPipe()
	must(t, err)
	login.Stderr = login.Stdout
	harness.Background(t, login)
	var said string
	for lines := bufio.NewScanner(out); lines.Scan(); {
		said += lines.Text() + "\n"
		if code := userCode.FindStringSubmatch(lines.Text()); code != nil {
			c.issuer.control(t, "approve", "user=ann&code="+code[1])
		}
	}
	if err := login.Wait(); err != nil || !strings.Contains(said, "signed in as corp:ann") || encodedJSON.MatchString(said) {
		t.Fatalf("login: %v\n%s", err, said)
	}

	whoami := func() (expires time.Time) {
		var me struct {
			Name, Method string
			Groups       []string
			Expires      time.Time
		}
		must(t, json.Unmarshal([]byte(tidewire("whoami", "--json").Run(t)), &me))
		if me.Name != "corp:ann" || me.Method != "oidc" || !slices.Equal(me.Groups, []string{"corp:group:admins", "corp:group:web"}) {
			t.Fatalf("whoami: %+v", me)
		}
		return me.Expires
	}
	// The issuer takes each refresh token once, so the second renewal shows that the command has stored the new one.
	for range 2 {
		before := whoami()
		await(t, func() error {
			if !whoami().After(before) {
				return fmt.Errorf("the token still expires at %v", before)
			}
			return nil
		})
	}
	tidewire("pub", "orders.new", "hello").Run(t)
	if said := tidewire("stream", "create", "secret").Fail(t); !strings.Contains(said, "corp:ann may not") {
		t.Errorf("without a permission: %s", said)
	}

	tidewire("logout").Run(t)
	tidewire("whoami").Fail(t)
}
