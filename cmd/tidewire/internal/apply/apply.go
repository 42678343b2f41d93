package apply

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/applyplan"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/catalog/streamsettings"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

var applyLong = `Make the streams, consumers, ACLs and quotas of a cluster match a YAML file.
tidewire export writes such a file. Each section may be missing:

  streams:
    orders:
      partitions: 4
      max_age: 30d
  consumers:
    billing:
      filter: orders.>
  rules:
    - allow shop publish,read orders.>
    - member alice shop
  quotas:
    shop:
      publish_bytes: 1MiB

A stream has the keys ` + streamKeys() + `. A consumer has filter (one or
a list), expire and from (first or next). With kind: queue, it also has ack_wait,
max_deliveries, backoff, dead_letter and discard_failed. A quota has the limits of
tidewire quota set. A missing key means its default, but a stream keeps its partitions and
replicas. A consumer can gain filters; only tidewire consumer edit removes one.

Several -f, and several documents in a file, count as one file that defines each name once.
Anchors and merge keys (<<) work within a document. Top-level keys that begin with x- are
ignored, so they can hold anchors. A folder stands for its .yaml and .yml files, ordered by
name, without hidden files and subfolders. It must have at least one.

The command checks the whole file before it changes anything, and asks before any loss. It
removes what the file lacks only with --prune, and only for the sections that the file has.
Without --prune, it fails if an allow that the file lacks covers a narrower one that the file
has for the same client or role, because the wider one would stay in force.
It never removes an ACL that shuts out the user or group of an issuer: tidewire acl rm does.
If it fails or is interrupted, run it again: it makes the changes that are left.`

// streamKeys lists the keys of a stream, in two lines.
func streamKeys() string {
	keys := []string{"subjects"}
	for _, s := range streamsettings.All {
		keys = append(keys, s.Key)
	}
	half := (len(keys) + 1) / 2
	last := len(keys) - 1
	return strings.Join(keys[:half], ", ") + ",\n" + strings.Join(keys[half:last], ", ") + " and " + keys[last]
}

// appliedJSON is the result of apply.
type appliedJSON struct {
	DryRun  bool         `json:"dry_run" doc:"nothing was changed, because of --dry-run"`
	Changes []changeJSON `json:"changes" doc:"the changes in their order; empty if the cluster matches the file"`
	Notes   []string     `json:"notes,omitempty" doc:"what you should know, such as things that the file lacks"`
}

type changeJSON struct {
	Action   string                 `json:"action" doc:"create, change or remove"`
	Kind     string                 `json:"kind" doc:"stream, consumer, rule or quota"`
	Name     string                 `json:"name" doc:"its name; for a rule, the rule as the file has it"`
	Settings []applyplan.Difference `json:"settings,omitempty" doc:"the settings that the change sets"`
	Warning  string                 `json:"warning,omitempty" doc:"what the change loses or risks; the command asks before such a change"`
}

// applyFlags are the flags of apply.
type applyFlags struct {
	files         []string
	dryRun, prune bool
	yes           cli.Answer
}

// Command returns `tidewire apply`.
func Command(a *cli.App) *cobra.Command {
	var f applyFlags
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "apply -f FILE",
		Short: "Make streams, consumers, ACLs and quotas match a file",
		Long:  applyLong,
		Example: "  tidewire apply -f cluster.yaml --dry-run\n" +
			"  tidewire apply -f streams.yaml -f acls.yaml\n" +
			"  tidewire apply -f cluster/ --prune --yes",
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if len(f.files) == 0 || slices.Contains(f.files, "") {
				return cli.Usage(c, errors.New("the file is missing: give -f FILE, or -f - for standard input"))
			}
			want, err := readWanted(a, f.files)
			if err != nil {
				return err
			}
			return apply(cn, c, v, want, &f)
		},
	}
	cn = a.Connection(c)
	c.Flags().FuncP("file", "f", "the YAML `FILE`, or a folder of them; - for standard input; repeatable",
		func(name string) error {
			if slices.Contains(f.files, name) {
				return errors.New("this file is given twice")
			}
			f.files = append(f.files, name)
			return nil
		})
	_ = c.MarkFlagFilename("file", "yaml", "yml") // fails only for unknown flags
	c.Flags().BoolVar(&f.dryRun, "dry-run", false, "check the file and show the changes, but make none")
	c.Flags().BoolVar(&f.prune, "prune", false, "also remove what the sections of the file lack")
	f.yes.FlagFor(c, "context")
	v = a.View(c, appliedJSON{})
	return c
}

// notApplied begins each error that comes before the first change.
const notApplied = "nothing was changed"

// readWanted reads and parses the files with the desired state, and warns of filters with a comma.
func readWanted(a *cli.App, names []string) (*applyplan.File, error) {
	wrong := func(err error) error {
		return &problem.Error{ID: explain.WrongFile, What: notApplied, Err: err, Code: problem.ExitConfig}
	}
	sources, err := readSources(a.In, names)
	if err != nil {
		return nil, wrong(err)
	}
	for _, folder := range sources.subfolders {
		fmt.Fprintf(a.Err, "note: the YAML files in the subfolder %s are left out: add it with -f\n",
			prose.Printable(folder))
	}
	want, err := applyplan.ParseAll(sources.files...)
	if err != nil {
		return nil, wrong(err)
	}
	for _, s := range want.Streams {
		for _, filter := range s.Subjects {
			a.WarnOfComma(filter, "write a list, as in subjects: [a, b]")
		}
	}
	for _, c := range want.Consumers {
		for _, filter := range c.Filters {
			a.WarnOfComma(filter, "write a list, as in filter: [a, b]")
		}
	}
	for _, r := range want.Rules {
		a.WarnOfComma(r.Subject, "write a rule for each")
	}
	return want, nil
}

// apply plans the changes and checks them with the cluster. It asks for confirmation if one has a warning, and then
// makes them.
func apply(cn *cli.Connection, c *cobra.Command, v *cli.View, want *applyplan.File, f *applyFlags) error {
	a := cn.App
	ctx := c.Context()
	steps, notes, err := makePlan(ctx, cn, want, f.prune)
	if err != nil {
		return err
	}
	protectedContext, err := cn.Protected(ctx)
	if err != nil {
		return err
	}
	isProtected := protectedContext != ""
	out := appliedJSON{DryRun: f.dryRun, Changes: []changeJSON{}, Notes: notes}
	for i := range steps {
		s := &steps[i]
		warning, err := checkStep(ctx, cn, s, steps[:i], isProtected)
		if err != nil {
			return err
		}
		out.Changes = append(out.Changes, changeJSON{
			Action:   string(s.Action),
			Kind:     string(s.Kind),
			Name:     s.Name,
			Settings: s.Differences,
			Warning:  warning,
		})
	}
	if err := checkStreamQuota(ctx, cn, steps); err != nil {
		return err
	}
	risky := slices.DeleteFunc(slices.Clone(out.Changes), func(c changeJSON) bool { return c.Warning == "" })
	needsConfirmation := len(risky) > 0 && !f.dryRun
	switch {
	case v.Is(cli.FormatText) || v.Wide():
		writeChanges(a.Out, out.Changes)
	case needsConfirmation && f.yes == "": // stdout is for scripts, but the user must see what the question is about
		writeChanges(a.Err, risky)
	}
	for _, note := range notes {
		fmt.Fprintln(a.Err, "note: "+note)
	}
	if needsConfirmation {
		kind, name := "cluster", cn.Address()
		if isProtected {
			kind, name = "context", protectedContext
		}
		question := fmt.Sprintf("Make %s, %d of them with a warning (!)?", prose.Plural(len(steps), "change"), len(risky))
		if err := cn.ConfirmChange(c, kind, name, question, f.yes); err != nil {
			return err
		}
	}
	if !f.dryRun {
		if err := makeSteps(ctx, cn, steps); err != nil {
			return err
		}
	}
	return v.Print(out, func() {
		switch {
		case len(steps) == 0:
			fmt.Fprintln(a.Out, "nothing to change")
		case f.dryRun:
			fmt.Fprintf(a.Out, "would make %s; without --dry-run, the command makes them\n",
				prose.Plural(len(steps), "change"))
		default:
			fmt.Fprintf(a.Out, "made %s\n", prose.Plural(len(steps), "change"))
		}
	})
}

// makeSteps makes the steps in their order, and stops at the first that fails.
func makeSteps(ctx context.Context, cn *cli.Connection, steps []applyplan.Step) error {
	for i := range steps {
		whatFailed := fmt.Sprintf("%d of %s made, but not the one of %s", // used only if the step fails
			i, prose.Numbered(len(steps), "change was", "changes were"), steps[i].Thing)
		if err := makeStep(ctx, cn, whatFailed, &steps[i]); err != nil {
			return err
		}
	}
	return nil
}

// writeChanges writes changes as a diff.
func writeChanges(w io.Writer, changes []changeJSON) {
	signs := map[applyplan.Action]string{applyplan.Create: "+", applyplan.Change: "~", applyplan.Remove: "-"}
	for _, c := range changes {
		fmt.Fprintf(w, "%s %s %s\n", signs[applyplan.Action(c.Action)], c.Kind, prose.Printable(c.Name))
		for _, d := range c.Settings {
			if d.From != "" {
				d.To = d.From + " → " + d.To
			}
			fmt.Fprintf(w, "    %s: %s\n", d.Key, prose.Printable(d.To))
		}
		for line := range strings.Lines(c.Warning) {
			fmt.Fprintf(w, "  ! %s\n", strings.TrimSuffix(line, "\n"))
		}
	}
}
