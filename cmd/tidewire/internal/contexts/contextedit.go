package contexts

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
)

func contextEditCommand(a *cli.App) *cobra.Command {
	var with cli.ContextEntry
	c := &cobra.Command{
		Use:   "edit NAME",
		Short: "Change a context",
		Long: `Change a context with flags. Without flags, the command opens the context as JSON in the
editor that VISUAL or EDITOR names.`,
		Example:           "  tidewire context edit staging --server staging2.example.org\n  tidewire context edit prod --protected=false",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.ContextNames,
		RunE: func(c *cobra.Command, args []string) error {
			return editContext(a, c, args[0], &with)
		},
	}
	contextFlags(c, &with)
	return c
}

func editContext(a *cli.App, c *cobra.Command, name string, with *cli.ContextEntry) error {
	all, err := a.Contexts()
	if err != nil {
		return err
	}
	before, err := all.Find(name)
	if err != nil {
		return err
	}
	after := *before
	name = before.Name
	f := c.Flags()
	byFlags := slices.ContainsFunc([]string{"server", "certs", "token-file", "ca", "zone", "description", "protected"},
		f.Changed)
	switch {
	case byFlags:
		if err := with.Absolute(); err != nil {
			return cli.Usage(c, err)
		}
		after.Merge(f.Changed, with)
	case !a.Typed:
		return cli.Usage(c, errors.New("there is no terminal for an editor: give --server, --description or --protected"))
	default:
		after, err = editInEditor(a, before)
		if err != nil {
			return err
		}
	}
	err = after.Check()
	if after.Name != name {
		err = errors.Join(err, checkNotSubcommand(c, after.Name))
	}
	if err != nil {
		return cli.Usage(c, err)
	}
	if after.Certs != before.Certs || after.TokenFile != before.TokenFile || after.CA != before.CA {
		if _, err := after.Proof().Open(); err != nil {
			return err
		}
	}
	note := ""
	if after.Server != before.Server || after.Protected != before.Protected {
		note = identify(c.Context(), a, &after)
	}
	err = a.ChangeContexts(func(all *cli.Contexts) error {
		now, err := all.Find(name)
		if err != nil {
			return err
		}
		switch {
		case byFlags:
			now.Merge(f.Changed, with)
			if now.Server == after.Server && now.Protected == after.Protected {
				now.Cluster = after.Cluster
			}
			return nil
		case *now != *before:
			return &problem.Error{
				ID:   explain.ContextExists,
				What: "context " + name + " was changed by another command in the meantime",
				Todo: "edit it again, if that is still wanted",
			}
		case after.Name != name && all.Index(after.Name) >= 0:
			return &problem.Error{ID: explain.ContextExists, What: "there is a context " + after.Name + " already"}
		}
		for _, of := range []*string{&all.Selected, &all.Previous} {
			if *of == name {
				*of = after.Name
			}
		}
		*now = after
		return nil
	})
	if err == nil {
		fmt.Fprintf(a.Out, "context %s is changed\n", name)
		fmt.Fprint(a.Err, note)
	}
	return err
}

// editInEditor opens e as JSON in the user's editor, and returns the result.
func editInEditor(a *cli.App, e *cli.ContextEntry) (out cli.ContextEntry, err error) {
	failed := func(err error) error {
		return &problem.Error{ID: explain.EditorFailed, What: "context " + e.Name + " was not changed", Err: err}
	}
	editor := a.Getenv("VISUAL")
	if editor == "" {
		editor = a.Getenv("EDITOR")
	}
	if editor == "" {
		editor = "vi"
	}
	f, err := os.CreateTemp("", "tidewire-context-*.json")
	if err != nil {
		return out, failed(err)
	}
	defer os.Remove(f.Name())
	if err := errors.Join(cli.WriteJSON(f, e), f.Close()); err != nil {
		return out, failed(err)
	}
	words := append(strings.Fields(editor), f.Name())
	cmd := exec.Command(words[0], words[1:]...)
	// The editor needs the terminal itself, not a pipe.
	cmd.Stdin = a.In
	cmd.Stdout = cli.Unescaped(a.Out)
	cmd.Stderr = cli.Unescaped(a.Err)
	if err := cmd.Run(); err != nil {
		return out, failed(fmt.Errorf("%s: %w", editor, err))
	}
	b, err := cli.ReadText(f.Name())
	if err == nil {
		err = cli.StrictJSON(b, &out)
	}
	if err != nil {
		return out, failed(err)
	}
	return out, nil
}
