package consumers

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func consumerLsCommand(a *cli.App) *cobra.Command {
	var names bool
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:     "ls",
		Aliases: []string{"list"},
		Short:   "List the consumers with their lag",
		Example: "  tidewire consumer ls\n  tidewire consumer ls --json | jq '.[] | select(.lag.age_s > 60) | .name'",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if names && !v.Is(cli.FormatText) {
				return cli.Usage(c, errors.New("--names and --output exclude each other"))
			}
			out := []consumerJSON{}
			var unanswered []string
			err := cn.Consumers(c.Context(), "cannot list the consumers",
				func(ctx context.Context, s adminv1.ConsumerServiceClient) error {
					list, err := cli.ListConsumers(ctx, s, false)
					unanswered = list.Unanswered
					now := time.Now()
					out = out[:0]
					for _, one := range list.All {
						out = append(out, consumerOf(one, now))
					}
					return err
				})
			if err != nil {
				return err
			}
			err = v.Print(out, func() {
				if len(out) > 0 || len(unanswered) == 0 {
					listConsumers(a, out, names, v.Wide())
				}
			})
			if err == nil && len(unanswered) > 0 {
				return &problem.Error{
					ID:   explain.SomeConsumers,
					What: "the list may lack consumers",
					Err:  fmt.Errorf("no leader answers for %s", prose.SomeNames(unanswered)),
				}
			}
			return err
		},
	}
	cn = a.Connection(c)
	v = a.View(c, []consumerJSON{})
	c.Flags().BoolVarP(&names, "names", "n", false, "print only the names, one on each line")
	return c
}

func listConsumers(a *cli.App, all []consumerJSON, names, wide bool) {
	if names {
		for i := range all {
			fmt.Fprintln(a.Out, all[i].Name)
		}
		return
	}
	if len(all) == 0 {
		fmt.Fprintln(a.Err, "there are no consumers; `tidewire sub FILTER --as NAME` creates one")
		return
	}
	rows := [][]string{{"NAME", "KIND", "READS", "MEMBERS", "LAG", "BYTES", "AGE"}}
	if wide {
		rows[0] = append(rows[0], "USED BY")
	}
	var imported []string
	for i := range all {
		one := &all[i]
		row := append([]string{one.Name, kindText(one.Kind), one.readsText(), strconv.Itoa(len(one.Members))},
			one.Lag.text()...)
		if one.Paused {
			row[3] += " (paused)"
		}
		if one.ImportNote != "" {
			imported = append(imported, one.Name)
		}
		if one.silent {
			row[4] = "?"
		}
		if one.Unknown > 0 {
			row[4] += fmt.Sprintf(" (%s not known)", prose.Plural(one.Unknown, "partition"))
		}
		if wide {
			row = append(row, prose.OrDash(strings.Join(one.Members, " ")))
		}
		rows = append(rows, row)
	}
	a.Headed(rows)
	if len(imported) > 0 {
		fmt.Fprintf(a.Err, "note: `tidewire consumer show` has an import note for %s\n", prose.SomeNames(imported))
	}
}
