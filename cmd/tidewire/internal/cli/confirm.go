package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// Answer is --yes: nothing, yes, or the name of the stream, as a protected context wants it.
type Answer string

const anyStream Answer = "true" // --yes alone; a stream of that name is confirmed by it too

func (y *Answer) String() string     { return string(*y) }
func (y *Answer) Type() string       { return "NAME" }
func (y *Answer) Set(s string) error { *y = Answer(s); return nil }

func (y *Answer) Flag(c *cobra.Command) { y.FlagFor(c, "stream") }

// FlagFor adds --yes to a command that changes a thing of that kind.
func (y *Answer) FlagFor(c *cobra.Command, kind string) {
	c.Flags().VarPF(y, "yes", "y", "do not ask; a protected context needs the "+kind+"'s name: --yes=`NAME`").NoOptDefVal = string(anyStream)
}

// Protected names the protected context that the node belongs to; "" if it belongs to none.
func (cn *Connection) Protected(ctx context.Context) (string, error) {
	all, err := cn.App.Contexts() // also when it was not needed to find the node: unreadable protection is none
	if err != nil {
		return "", err
	}
	return all.protects(ctx, cn.Address(), cn.Cluster), nil
}

// Confirm asks the user whether to remove data. Without a terminal, --yes must answer. On a protected context, the answer must be the
// stream's name. Call connect first, because it finds out the id of the cluster.
func (cn *Connection) Confirm(c *cobra.Command, stream, question string, yes Answer) error {
	return cn.ConfirmChange(c, "stream", stream, question, yes)
}

// ConfirmChange asks whether to change the thing of that kind and name, as Confirm does.
func (cn *Connection) ConfirmChange(c *cobra.Command, kind, thing, question string, yes Answer) error {
	a := cn.App
	name, err := cn.Protected(c.Context())
	if err != nil {
		return err
	}
	switch {
	case name == "" && yes != "" && yes != anyStream && string(yes) != thing:
		return &problem.Error{ID: explain.NotConfirmed, What: kind + " " + thing + " was not touched", Err: fmt.Errorf("--yes names %s", yes), Code: problem.ExitUsage,
			Todo: "give --yes=" + prose.QuoteArg(thing) + ", if that is the one"}
	case name == "" && yes != "" || string(yes) == thing:
		return nil
	case name == "" && a.Typed:
		if s := a.Ask(question + " [y/N] "); strings.EqualFold(s, "y") || strings.EqualFold(s, "yes") {
			return nil
		}
		return &problem.Error{ID: explain.NotConfirmed, What: kind + " " + thing + " was not touched: the answer was not yes"}
	case name == "":
		return Usage(c, errors.New("there is no terminal to ask on: give --yes to do it without a question"))
	case yes == "" && a.Typed && a.Ask(fmt.Sprintf("%s\n%s is a node of the protected context %s. Type the %s's name: ", question, cn.Address(), name, kind)) == thing:
		return nil
	}
	return &problem.Error{ID: explain.Protected, What: kind + " " + thing + " was not touched", Err: fmt.Errorf("%s is a node of the protected context %s", cn.Address(), name),
		Todo: "type the " + kind + "'s name when asked, or give --yes=" + prose.QuoteArg(thing), Code: problem.ExitUsage}
}

// ConfirmUnprotected asks for the name of a protected context before the command removes the context.
func (a *App) ConfirmUnprotected(e *ContextEntry, yes Answer) error {
	if !e.Protected || string(yes) == e.Name ||
		yes == "" && a.Typed && a.Ask(fmt.Sprintf("Context %s is protected. Without it, its nodes (%s) are not protected. Type its name: ", e.Name, e.Server)) == e.Name {
		return nil
	}
	return &problem.Error{ID: explain.Protected, What: "context " + e.Name + " was not removed", Err: errors.New("the context protects its nodes"),
		Todo: "type its name when asked, or give --yes=" + prose.QuoteArg(e.Name), Code: problem.ExitUsage}
}

// Ask puts a question on the terminal and gives the answer.
func (a *App) Ask(question string) string {
	fmt.Fprint(a.Err, question)
	line, _ := bufio.NewReader(a.In).ReadString('\n')
	return strings.TrimSpace(line)
}
