package main

import (
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
)

// Rules on a node without certificates: they are stored, and the commands say that the node does not use them.
func TestRules(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	var story strings.Builder
	step := func(args ...string) {
		r := c.run(args...)
		fmt.Fprintf(&story, "$ tidewire %s\n%s%s", strings.Join(args, " "), scrub(r.out), scrub(r.err))
		if r.code != 0 {
			fmt.Fprintf(&story, "exit code %d\n", r.code)
		}
	}
	step("acl", "ls")
	step("acl", "allow", "billing", "read", "orders.eu.>")
	step("acl", "allow", "billing", "read", "orders.eu.>") // again: the same rule
	step("acl", "allow", "ops", "Publish, read", "orders.>", "-o", "json")
	step("acl", "member", "alice", "ops")
	step("acl", "deny", "*", "read", "orders.secret.>")
	step("acl", "ls")
	step("acl", "ls", "alice")
	step("acl", "ls", "alice", "-o", "json")
	step("acl", "test", "billing", "read", "orders.eu.7")
	step("acl", "test", "billing", "publish", "orders.eu.7")
	step("acl", "test", "billing", "publish", "orders.eu.7", "-o", "json")
	step("acl", "explain", "billing", "read", "orders.eu.7")
	step("acl", "explain", "billing", "read", "orders.>")
	step("acl", "explain", "billing", "publish", "orders.eu.7")
	step("acl", "explain", "alice", "publish", "orders.eu.7")
	step("acl", "explain", "alice", "read", "orders.secret.7")
	step("acl", "explain", "alice", "read", "orders.eu.7", "-o", "json")
	step("acl", "rm", "2")
	step("acl", "rm", "2")
	step("acl", "rm", "99")
	step("acl", "rm", "1")
	step("acl", "deny", "admin", "admin", "x")
	step("acl", "explain", "sales", "create", "sales.**")
	step("acl", "allow", "sales", "admin", "sales.**")
	step("acl", "explain", "sales", "create", "sales.**")
	step("acl", "deny", "sales", "admin", "sales.pay")
	step("acl", "explain", "sales", "read", "sales.**")
	step("token", "ls")
	step("token", "create", "billing")
	step("token", "create", "--node")
	step("token", "revoke", "GRZ5W2QK")
	clitest.Golden(t, "rules.txt", story.String())
}

func TestRuleArguments(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false)) // a command that is not refused must not reach another node
	secret := "tw_GRZ5W2QK_" + strings.Repeat("A", 26) + "_" + strings.Repeat("A", 52)
	for _, x := range []struct{ args, says string }{
		{"acl allow billing read", "the usage is tidewire acl allow WHO PERMISSIONS SUBJECT"},
		{"acl allow billing subscribe orders", `"subscribe" is not a permission: give publish, read, create or admin`},
		{"acl allow billing read, orders", `"" is not a permission`},
		{"acl allow billing read orders..eu", "empty token"},
		{"acl allow b* read orders", "* stands for every client only if it is alone"},
		{"acl deny a,b read orders", "cannot be a name"},
		{"acl member * ops", "give the permissions to * instead"},
		{"acl member ops ops", "cannot be a member of itself"},
		{"acl test billing read,publish orders", "one permission at a time"},
		{"acl rm orders", `"orders" is not the number of an ACL`},
		{"token create", "give either the name of a client, or --node"},
		{"token create billing --node", "give either the name of a client, or --node"},
		{"token create /billing", "cannot be a name"},
		{"token create billing --expires 0", "not above 0"},
		{"token create billing --expires never", "is not a duration"},
		{"token revoke " + secret, "not the token itself"},
	} {
		c.fails(problem.ExitUsage, strings.Fields(x.args), x.says)
		if r := c.run(strings.Fields(x.args)...); strings.Contains(r.err+r.out, secret[12:20]) {
			t.Errorf("%s shows the secret: %s", x.args, r.err)
		}
	}
}

// acl test ends with 1 if the rules deny something, so an error has another code.
func TestNoAnswerIsNotDenied(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var accepting sync.WaitGroup
	accepting.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			c.Close()
		}
	})
	defer accepting.Wait()
	defer l.Close()
	c := newCLI(t, nil)
	c.env["TIDEWIRE_SERVER"] = l.Addr().String()
	c.fails(problem.ExitUsage, strings.Fields("acl test billing read orders --timeout 2s"), "no connection")
}

func TestRulesAreCompleted(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	c.ok("stream", "create", "orders")
	c.ok("acl", "member", "alice", "ops")
	for args, words := range map[string][]string{
		"acl allow ":                       {"admin", "alice", "ops"},
		"acl deny alice ":                  {"publish", "read", "create", "admin"},
		"acl explain alice read ":          {"orders", "orders.>"},
		"acl test alice read a ":           nil,
		"acl member alice ":                {"admin", "alice", "ops"},
		"acl ls ":                          {"admin", "alice", "ops"},
		"acl rm ":                          {"1\tallow admin admin >", "2\talice has the role ops"},
		"token create ":                    {"admin", "alice", "ops"},
		"token revoke ":                    nil,
		"token revoke GRZ5W2QK ":           nil,
		"acl member alice ops ":            nil,
		"acl ls --server 127.0.0.1:99999 ": nil, // no port, so nothing is asked
	} {
		got := c.ok(append([]string{"__complete"}, strings.Split(args, " ")...)...)
		if want := strings.Join(append(words, ":4\n"), "\n"); got != want {
			t.Errorf("%s: %q, want %q", args, got, want)
		}
	}
}
