package contexts

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

const contextLong = `A context is a name for the address of a node, so that you need not type the address.

A command talks to the node that the first of these gives:
  --server ADDRESS
  --context NAME
  TIDEWIRE_SERVER
  TIDEWIRE_CONTEXT
  the selected context
  ` + cli.DefaultServer + `

A protected context prevents accidents. Commands that remove data there ask you to type the
stream's name, or need --yes=NAME. This protects the addresses of the context in any
spelling, also if you give them with --server. It also protects the cluster behind these
addresses at all its other addresses.

For nodes with TLS, a command needs your certificates or your token. It takes what the first of
these gives:
  --certs DIR, --token-file FILE
  the context that --context names
  TIDEWIRE_CERTS, with a directory, and TIDEWIRE_TOKEN, with a token or the path of its file
  the context in use, for the addresses of this context
A directory ./certs counts only if one of them names it. A context keeps the paths, not the
certificates and not the token. A command reads the file of a token again while it runs.

The token may be a JWT of an issuer that the cluster trusts, and tidewire login gets one for a
context. A JWT names no CA. Give the cluster's ca.crt with --ca, TIDEWIRE_CA or in the context,
unless this machine trusts the certificates of the nodes.

A command that reads records prefers the replicas in your zone. It takes the first of --zone,
TIDEWIRE_ZONE and the zone of the context in use. Without one, it reads from any follower.

The contexts are in contexts.json in XDG_CONFIG_HOME/tidewire (~/.config/tidewire).

tidewire context lists the contexts, tidewire context NAME selects one, and tidewire
context - selects the previous one again.`

const contextExample = `  tidewire context add staging --server staging.example.org:7420
  tidewire context add prod --server a.example.org,b.example.org --protected
  tidewire context add prod --server a.example.org --certs ./clients/shop
  tidewire context select staging
  tidewire ctx prod && tidewire ctx -
  PS1='$(tidewire context show --short) $ '`

// contextJSON is a context as --json prints it.
type contextJSON struct {
	cli.ContextEntry
	Selected bool `json:"selected" doc:"the context is selected"`
	InForce  bool `json:"in_force" doc:"commands use the context, unless --server or --context gives another node"`
}

// Command returns `tidewire context`.
func Command(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use:               "context [NAME | -]",
		Aliases:           []string{"ctx", "contexts"},
		Short:             "Give names to the addresses of nodes",
		Long:              contextLong,
		Example:           contextExample,
		ValidArgsFunction: a.ContextNames,
	}
	c.RunE = func(c *cobra.Command, args []string) error {
		if len(args) == 0 {
			return listContexts(a, nil)
		}
		if len(args) > 1 {
			return cli.Subcommands(c, args)
		}
		if args[0] == "-" {
			return selectPrevious(a)
		}
		all, err := a.Contexts()
		if err != nil {
			return err
		}
		if all.Index(all.Spelt(args[0])) < 0 && len(c.SuggestionsFor(args[0])) > 0 {
			return cli.Subcommands(c, args)
		}
		return selectContext(a, args[0])
	}
	c.AddCommand(contextAddCommand(a), contextLsCommand(a), contextShowCommand(a), contextSelectCommand(a),
		contextEditCommand(a), contextRmCommand(a))
	return c
}

// contextFlags adds a flag to c for each field of a context.
func contextFlags(c *cobra.Command, e *cli.ContextEntry) {
	c.Flags().StringVar(&e.Server, "server", "", "`ADDRESS` of a node, or several separated by commas")
	c.Flags().StringVar(&e.Certs, "certs", "", "`DIR` with your certificates; the context keeps the path, not the files")
	c.Flags().StringVar(&e.TokenFile, "token-file", "", "`FILE` with your token; the context keeps the path, not the token")
	c.Flags().StringVar(&e.CA, "ca", "", "`FILE` with the CA of the nodes, for a JWT or a login")
	c.Flags().StringVar(&e.Zone, "zone", "", "`NAME` of your zone, to read from a replica there")
	c.Flags().StringVar(&e.Description, "description", "", "what the context is for")
	c.Flags().BoolVar(&e.Protected, "protected", false, "ask for the stream's name before removing data")
}

func contextAddCommand(a *cli.App) *cobra.Command {
	var e cli.ContextEntry
	var chosen bool
	c := &cobra.Command{
		Use:     "add NAME --server ADDRESS",
		Aliases: []string{"create"},
		Short:   "Add a context",
		Example: "  tidewire context add staging --server staging.example.org:7420\n  tidewire context add prod --server prod.example.org --protected --description 'the real one'",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			e.Name = args[0]
			if e.Server == "" {
				return cli.Usage(c, errors.New("--server is missing: give the address of a node"))
			}
			if err := errors.Join(e.Absolute(), e.Check(), checkNotSubcommand(c, e.Name)); err != nil {
				return cli.Usage(c, err)
			}
			if _, err := e.Proof().Open(); err != nil {
				return err
			}
			if _, err := a.Contexts(); err != nil { // fail early, before identify asks a node
				return err
			}
			note := identify(c.Context(), a, &e)
			err := a.ChangeContexts(func(all *cli.Contexts) error {
				if all.Index(e.Name) >= 0 {
					return &problem.Error{ID: explain.ContextExists, What: "there is a context " + e.Name + " already"}
				}
				all.Contexts = append(all.Contexts, e)
				if chosen || len(all.Contexts) == 1 {
					all.Choose(e.Name)
				}
				chosen = all.Selected == e.Name
				return nil
			})
			if err != nil {
				return err
			}
			fmt.Fprintf(a.Out, "context %s is added%s\n", e.Name, map[bool]string{true: " and selected"}[chosen])
			fmt.Fprint(a.Err, note)
			return nil
		},
	}
	contextFlags(c, &e)
	c.Flags().BoolVar(&chosen, "select", false, "also select the context; the first context is always selected")
	return c
}

func contextLsCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	c := &cobra.Command{
		Use:     "ls",
		Aliases: []string{"list"},
		Short:   "List the contexts",
		Example: "  tidewire context ls\n  tidewire context ls -o json",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return listContexts(a, v)
		},
	}
	v = a.View(c, []contextJSON{})
	return c
}

// listContexts prints the contexts in the format of v, or as text if v is nil. Text also says which node commands use,
// and why.
func listContexts(a *cli.App, v *cli.View) error {
	all, err := a.Contexts()
	if err != nil {
		return err
	}
	out := []contextJSON{}
	rows := [][]string{{"", "NAME", "SERVER", "PROTECTED", "DESCRIPTION"}}
	for i := range all.Contexts {
		j := toContextJSON(a, all, &all.Contexts[i])
		out = append(out, j)
		rows = append(rows, []string{map[bool]string{true: "*"}[j.Selected], j.Name, j.Server, yesNo(j.Protected),
			prose.OrDash(j.Description)})
	}
	text := func() {
		if len(out) > 0 {
			a.Headed(rows)
		} else {
			fmt.Fprintln(a.Err, "there are no contexts; add one with `tidewire context add NAME --server ADDRESS`")
		}
		fmt.Fprintln(a.Err, describeInUse(a, all))
	}
	if v == nil {
		text()
		return nil
	}
	return v.Print(out, text)
}

func toContextJSON(a *cli.App, all *cli.Contexts, e *cli.ContextEntry) contextJSON {
	return contextJSON{
		ContextEntry: *e,
		Selected:     e.Name == all.Selected,
		InForce:      a.Getenv("TIDEWIRE_SERVER") == "" && e.Name == a.CurrentContext(all),
	}
}

// describeInUse says which node commands use without --server and --context, and why.
func describeInUse(a *cli.App, all *cli.Contexts) string {
	name := a.CurrentContext(all)
	e, err := all.Find(name)
	switch address := a.Getenv("TIDEWIRE_SERVER"); {
	case address != "" && name != "":
		return fmt.Sprintf("in use: %s, from TIDEWIRE_SERVER, which overrides context %s", address, name)
	case address != "":
		return fmt.Sprintf("in use: %s, from TIDEWIRE_SERVER", address)
	case name == "":
		return fmt.Sprintf("in use: %s, because no context is selected", cli.DefaultServer)
	case err != nil && a.Getenv("TIDEWIRE_CONTEXT") == "":
		return fmt.Sprintf("in use: none, because the selected context %s does not exist", name)
	case err != nil:
		return fmt.Sprintf("in use: none, because context %s, from TIDEWIRE_CONTEXT, does not exist", name)
	case a.Getenv("TIDEWIRE_CONTEXT") != "":
		return fmt.Sprintf("in use: context %s (%s), from TIDEWIRE_CONTEXT", name, e.Server)
	}
	return fmt.Sprintf("in use: context %s (%s), which is selected", name, e.Server)
}

// checkNotSubcommand refuses the name of a subcommand as the name of a context, because `tidewire context NAME` would
// run the subcommand.
func checkNotSubcommand(c *cobra.Command, name string) error {
	for _, verb := range c.Parent().Commands() {
		if verb.Name() == name || verb.HasAlias(name) {
			return fmt.Errorf("%s is a command of tidewire context: choose another name", name)
		}
	}
	return nil
}

// identifyTimeout is how long identify waits for a node.
const identifyTimeout = 2 * time.Second

// identify asks a node for the id of its cluster and stores the id in a protected context. If no node answers, it
// returns a note for the user.
func identify(ctx context.Context, a *cli.App, e *cli.ContextEntry) (note string) {
	if !e.Protected {
		e.Cluster = ""
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, identifyTimeout)
	defer cancel()
	p, err := a.ProofFor(e).Open()
	var cl *client.Client
	if err == nil {
		cl, err = client.Connect(ctx, e.Server,
			append(p.Options(), client.WithName("tidewire"), client.WithDialTimeout(identifyTimeout))...)
	}
	if errors.Is(err, client.ErrAuth) || errors.Is(err, client.ErrNoTLS) || errors.Is(err, client.ErrUntrusted) {
		return fmt.Sprintf(
			"the cluster at %s cannot be identified (%s): until it is, only these addresses are protected, not its other addresses\n",
			e.Server, cli.Reason(err))
	}
	if err != nil {
		return fmt.Sprintf(
			"no node answers at %s: until one does, only these addresses are protected, not the other addresses of the cluster\n",
			e.Server)
	}
	defer cl.Close()
	id := cl.Server().Cluster
	e.Cluster = hex.EncodeToString(id[:])
	return ""
}

func yesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

func contextShowCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var short bool
	c := &cobra.Command{
		Use:               "show [NAME]",
		Aliases:           []string{"info"},
		Short:             "Show a context, by default the one in use",
		Long:              "Show a context, by default the one in use. --short prints only its name, or nothing if no\ncontext is in use. Use this in the prompt of a shell.",
		Example:           "  tidewire context show\n  PS1='$(tidewire context show --short) $ '",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.ContextNames,
		RunE: func(_ *cobra.Command, args []string) error {
			all, err := a.Contexts()
			if err != nil {
				return err
			}
			name := a.CurrentContext(all)
			if len(args) == 1 {
				name = args[0]
			}
			if short && name == "" {
				return nil
			}
			if name == "" {
				return &problem.Error{
					ID:   explain.UnknownContext,
					What: "no context is selected",
					Code: problem.ExitUsage,
					Todo: describeInUse(a, all) + "; select one with `tidewire context select NAME`",
				}
			}
			e, err := all.Find(name)
			if err != nil {
				return err
			}
			if short {
				fmt.Fprintln(a.Out, e.Name)
				return nil
			}
			j := toContextJSON(a, all, e)
			return v.Print(j, func() {
				rows := [][]string{{"name", e.Name}, {"server", e.Server}, {"description", prose.OrDash(e.Description)}}
				if e.Certs != "" {
					rows = append(rows, []string{"certificates", e.Certs})
				}
				if e.TokenFile != "" {
					rows = append(rows, []string{"token in", e.TokenFile})
				}
				if e.CA != "" {
					rows = append(rows, []string{"CA", e.CA})
				}
				if a.LoginOf(e).Exists() {
					rows = append(rows, []string{"signed in", "yes"})
				}
				if e.Zone != "" {
					rows = append(rows, []string{"zone", e.Zone})
				}
				rows = append(rows, []string{"protected", yesNo(e.Protected)})
				if e.Protected {
					rows = append(rows, []string{"cluster", prose.OrDash(e.Cluster)})
				}
				a.Details(append(rows, []string{"selected", yesNo(j.Selected)}, []string{"in use", yesNo(j.InForce)}))
			})
		},
	}
	v = a.View(c, contextJSON{})
	c.Flags().BoolVar(&short, "short", false, "print only the name")
	return c
}

func contextSelectCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:               "select NAME | -",
		Aliases:           []string{"use"},
		Short:             "Select the context that commands use",
		Long:              "Select the context that commands use. - selects the previous context again.",
		Example:           "  tidewire context select staging\n  tidewire ctx select -",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.ContextNames,
		RunE: func(_ *cobra.Command, args []string) error {
			if args[0] == "-" {
				return selectPrevious(a)
			}
			return selectContext(a, args[0])
		},
	}
}

func selectContext(a *cli.App, name string) error {
	return selectWith(a, func(all *cli.Contexts) (*cli.ContextEntry, error) { return all.Find(name) })
}

func selectPrevious(a *cli.App) error {
	return selectWith(a, func(all *cli.Contexts) (*cli.ContextEntry, error) {
		if all.Previous == "" {
			return nil, &problem.Error{ID: explain.NoPrevious, What: "there is no context to go back to"}
		}
		return all.Find(all.Previous)
	})
}

// selectWith selects the context that which finds, and warns if the environment overrides the selection.
func selectWith(a *cli.App, which func(*cli.Contexts) (*cli.ContextEntry, error)) error {
	var e cli.ContextEntry
	err := a.ChangeContexts(func(all *cli.Contexts) error {
		found, err := which(all)
		if err != nil {
			return err
		}
		e = *found
		all.Choose(e.Name)
		return nil
	})
	if err != nil {
		return err
	}
	fmt.Fprintf(a.Out, "context %s is selected: %s\n", e.Name, e.Server)
	for _, name := range []string{"TIDEWIRE_SERVER", "TIDEWIRE_CONTEXT"} {
		if a.Getenv(name) != "" {
			fmt.Fprintf(a.Err, "but %s is set and overrides it\n", name)
		}
	}
	return nil
}

func contextRmCommand(a *cli.App) *cobra.Command {
	var yes cli.Answer
	c := &cobra.Command{
		Use:               "rm NAME",
		Aliases:           []string{"delete"},
		Short:             "Remove a context",
		Long:              "Remove a context. For a protected context, the command asks for its name, because this also\nremoves the protection of its nodes.",
		Example:           "  tidewire context rm staging\n  tidewire context rm prod --yes=prod",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.ContextNames,
		RunE: func(_ *cobra.Command, args []string) error {
			all, err := a.Contexts()
			if err != nil {
				return err
			}
			if e, err := all.Find(args[0]); err != nil {
				return err
			} else if err := a.ConfirmUnprotected(e, yes); err != nil {
				return err
			}
			err = a.ChangeContexts(func(all *cli.Contexts) error {
				e, err := all.Find(args[0])
				if err != nil {
					return err
				}
				name := e.Name
				all.Contexts = slices.Delete(all.Contexts, all.Index(name), all.Index(name)+1)
				if all.Selected == name {
					all.Selected = ""
				}
				if all.Previous == name {
					all.Previous = ""
				}
				return nil
			})
			if err == nil {
				fmt.Fprintf(a.Out, "context %s is removed\n", args[0])
			}
			return err
		},
	}
	yes.Flag(c)
	c.Flags().Lookup("yes").Usage = "do not ask; a protected context needs its name: --yes=`NAME`"
	return c
}
