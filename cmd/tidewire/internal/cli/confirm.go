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

// Answer is the value of the flag --yes. It is empty without the flag, anyStream for a bare --yes, and NAME for
// --yes=NAME, which a protected context requires.
type Answer string

// anyStream is the value of a bare --yes. So that also counts as the name of a stream that is called "true".
const anyStream Answer = "true"

func (y *Answer) String() string     { return string(*y) }
func (y *Answer) Type() string       { return "NAME" }
func (y *Answer) Set(s string) error { *y = Answer(s); return nil }

// Flag adds --yes to a command that changes a stream.
func (y *Answer) Flag(c *cobra.Command) { y.FlagFor(c, "stream") }

// FlagFor adds --yes to a command. kind is what the command changes, such as "stream".
func (y *Answer) FlagFor(c *cobra.Command, kind string) {
	usage := "do not ask; a protected context needs the " + kind + "'s name: --yes=`NAME`"
	flag := c.Flags().VarPF(y, "yes", "y", usage)
	flag.NoOptDefVal = string(anyStream)
}

// Protected names the protected context that the node belongs to; "" if it belongs to none.
func (cn *Connection) Protected(ctx context.Context) (string, error) {
	// The contexts must be readable even if none was needed to find the node. Otherwise a broken file would lift the
	// protection.
	all, err := cn.App.Contexts()
	if err != nil {
		return "", err
	}
	return all.protects(ctx, cn.Address(), cn.Cluster), nil
}

// Confirm asks the user whether to remove data of a stream. Without a terminal, --yes must answer. On a protected
// context, the answer must be the stream's name. The caller must connect first, to learn the id of the cluster.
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
	protected := name != ""
	namesThing := string(yes) == thing
	namesOther := yes != "" && yes != anyStream && !namesThing
	switch {
	case !protected && namesOther:
		return &problem.Error{
			ID:   explain.NotConfirmed,
			What: kind + " " + thing + " was not touched",
			Err:  fmt.Errorf("--yes names %s", yes),
			Code: problem.ExitUsage,
			Todo: "give --yes=" + prose.QuoteArg(thing) + ", if that is the one",
		}
	case !protected && yes != "", namesThing:
		return nil
	case !protected && a.Typed:
		if s := a.Ask(question + " [y/N] "); strings.EqualFold(s, "y") || strings.EqualFold(s, "yes") {
			return nil
		}
		return &problem.Error{
			ID:   explain.NotConfirmed,
			What: kind + " " + thing + " was not touched: the answer was not yes",
		}
	case !protected:
		return Usage(c, errors.New("there is no terminal to ask on: give --yes to do it without a question"))
	case yes == "" && a.Typed:
		prompt := fmt.Sprintf("%s\n%s is a node of the protected context %s. Type the %s's name: ",
			question, cn.Address(), name, kind)
		if a.Ask(prompt) == thing {
			return nil
		}
	}
	return &problem.Error{
		ID:   explain.Protected,
		What: kind + " " + thing + " was not touched",
		Err:  fmt.Errorf("%s is a node of the protected context %s", cn.Address(), name),
		Todo: "type the " + kind + "'s name when asked, or give --yes=" + prose.QuoteArg(thing),
		Code: problem.ExitUsage,
	}
}

// ConfirmUnprotected asks for the name of a protected context before the command removes the context.
func (a *App) ConfirmUnprotected(e *ContextEntry, yes Answer) error {
	if !e.Protected || string(yes) == e.Name {
		return nil
	}
	if yes == "" && a.Typed {
		prompt := fmt.Sprintf("Context %s is protected. Without it, its nodes (%s) are not protected. Type its name: ",
			e.Name, e.Server)
		if a.Ask(prompt) == e.Name {
			return nil
		}
	}
	return &problem.Error{
		ID:   explain.Protected,
		What: "context " + e.Name + " was not removed",
		Err:  errors.New("the context protects its nodes"),
		Todo: "type its name when asked, or give --yes=" + prose.QuoteArg(e.Name),
		Code: problem.ExitUsage,
	}
}

// Ask prints a question to stderr, and returns the line that the user types.
func (a *App) Ask(question string) string {
	fmt.Fprint(a.Err, question)
	line, _ := bufio.NewReader(a.In).ReadString('\n')
	return strings.TrimSpace(line)
}
