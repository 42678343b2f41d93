package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/internal/problem"
)

// answer is --yes: nothing, yes, or the name of the stream, as a protected context wants it.
type answer string

const anyStream answer = "true" // --yes alone; a stream of that name is confirmed by it too

func (y *answer) String() string     { return string(*y) }
func (y *answer) Type() string       { return "NAME" }
func (y *answer) Set(s string) error { *y = answer(s); return nil }

func (y *answer) flag(c *cobra.Command) { y.flagFor(c, "stream") }

// flagFor adds --yes to a command that changes a thing of that kind.
func (y *answer) flagFor(c *cobra.Command, kind string) {
	c.Flags().VarPF(y, "yes", "y", "do not ask; a protected context needs the "+kind+"'s name: --yes=`NAME`").NoOptDefVal = string(anyStream)
}

// protected names the protected context that the node belongs to; "" if it belongs to none.
func (cn *connection) protected(ctx context.Context) (string, error) {
	all, err := cn.app.contexts() // also when it was not needed to find the node: unreadable protection is none
	if err != nil {
		return "", err
	}
	return all.protects(ctx, cn.address(), cn.cluster), nil
}

// confirm asks the user whether to remove data. Without a terminal, --yes must answer. On a protected context, the answer must be the
// stream's name. Call connect first, because it finds out the id of the cluster.
func (cn *connection) confirm(c *cobra.Command, stream, question string, yes answer) error {
	return cn.confirmChange(c, "stream", stream, question, yes)
}

// confirmChange asks whether to change the thing of that kind and name, as confirm does.
func (cn *connection) confirmChange(c *cobra.Command, kind, thing, question string, yes answer) error {
	a := cn.app
	name, err := cn.protected(c.Context())
	if err != nil {
		return err
	}
	switch {
	case name == "" && yes != "" && yes != anyStream && string(yes) != thing:
		return &problem.Error{ID: explain.NotConfirmed, What: kind + " " + thing + " was not touched", Err: fmt.Errorf("--yes names %s", yes), Code: problem.ExitUsage,
			Todo: "give --yes=" + thing + ", if that is the one"}
	case name == "" && yes != "" || string(yes) == thing:
		return nil
	case name == "" && a.typed:
		if s := a.ask(question + " [y/N] "); strings.EqualFold(s, "y") || strings.EqualFold(s, "yes") {
			return nil
		}
		return &problem.Error{ID: explain.NotConfirmed, What: kind + " " + thing + " was not touched: the answer was not yes"}
	case name == "":
		return usage(c, errors.New("there is no terminal to ask on: give --yes to do it without a question"))
	case yes == "" && a.typed && a.ask(fmt.Sprintf("%s\n%s is a node of the protected context %s. Type the %s's name: ", question, cn.address(), name, kind)) == thing:
		return nil
	}
	return &problem.Error{ID: explain.Protected, What: kind + " " + thing + " was not touched", Err: fmt.Errorf("%s is a node of the protected context %s", cn.address(), name),
		Todo: "type the " + kind + "'s name when asked, or give --yes=" + thing, Code: problem.ExitUsage}
}

// confirmUnprotected asks for the name of a protected context before the command removes the context.
func (a *app) confirmUnprotected(e *contextEntry, yes answer) error {
	if !e.Protected || string(yes) == e.Name ||
		yes == "" && a.typed && a.ask(fmt.Sprintf("Context %s is protected. Without it, its nodes (%s) are not protected. Type its name: ", e.Name, e.Server)) == e.Name {
		return nil
	}
	return &problem.Error{ID: explain.Protected, What: "context " + e.Name + " was not removed", Err: errors.New("the context protects its nodes"),
		Todo: "type its name when asked, or give --yes=" + e.Name, Code: problem.ExitUsage}
}

// ask puts a question on the terminal and gives the answer.
func (a *app) ask(question string) string {
	fmt.Fprint(a.err, question)
	line, _ := bufio.NewReader(a.in).ReadString('\n')
	return strings.TrimSpace(line)
}
