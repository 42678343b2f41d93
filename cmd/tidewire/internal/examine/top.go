package examine

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const topLong = `Show streams, consumers and nodes with their rates, their lag and what is wrong with them, and
keep the table up to date. Rates are those of the last 10 to 15 seconds. A consumer's LAG is the
number of records that it has not committed or acked, and OLDEST is the age of the oldest one. A
stream shows OLDEST for its slowest consumer. A node's LAG is the number of records that its
replicas lack, and WRITES is the rate at which they write.

Keys:
` + topKeys + `

With --once, with another format than text, or without a terminal, the command prints the
tables once. If the node stops answering, the command asks the other nodes of its cluster.`

const topExample = `  tidewire top
  tidewire top consumers --sort lag
  tidewire top --once -o json | jq '.consumers[] | select(.lag_s > 60) | .name'`

// fastestTop is the shortest --interval. It limits the load on the nodes, because all of them answer each request.
const fastestTop = 500 * time.Millisecond

// TopCommand returns `tidewire top`.
func TopCommand(a *cli.App) *cobra.Command {
	var once bool
	var interval time.Duration
	var v *cli.View
	var cn *cli.Connection
	order := byRate
	c := &cobra.Command{
		Use:       "top [streams|consumers|nodes]",
		Short:     "Watch the rates and the lag of streams, consumers and nodes",
		Long:      topLong,
		Example:   topExample,
		Args:      cobra.MaximumNArgs(1),
		ValidArgs: topTables,
		RunE: func(c *cobra.Command, args []string) error {
			tables := topTables
			if len(args) > 0 {
				tables = []string{tableNamed(args[0])}
				if tables[0] == "" {
					return cli.Usage(c, fmt.Errorf("%q is none of %s", args[0], strings.Join(topTables, ", ")))
				}
			}
			if interval < fastestTop {
				return cli.Usage(c, fmt.Errorf("--interval %v is below %v", interval, fastestTop))
			}
			s, err := clusterViewOf(cli.Diagnose(c.Context(), cn, examiningAll))
			if err != nil {
				return err
			}
			printOnce := once || !v.Is(cli.FormatText) || !a.Typed || a.Width == 0 || a.Getenv("TERM") == "dumb"
			if printOnce {
				top := topOf(s, order)
				return v.Print(top, func() { showTop(a, top, tables) })
			}
			screen := &topScreen{
				interval: interval,
				table:    tables[0],
				order:    order,
				color:    a.OutColor,
				flags:    cli.ConnectionFlags(c),
			}
			var asking sync.Mutex // guards cn
			screen.fetch = func(last *clusterView) (*clusterView, error) {
				asking.Lock()
				defer asking.Unlock()
				return clusterViewOf(cli.DiagnoseAt(c.Context(), cn, topAddresses(cn, last), examiningAll))
			}
			screen.examine = func(last *clusterView, t diagnose.Target) (*diagnose.Report, error) {
				asking.Lock()
				defer asking.Unlock()
				got, _, err := cli.DiagnoseAt(c.Context(), cn, topAddresses(cn, last),
					cli.Examining(&adminv1.ExamineRequest{Kind: t.Kind, Target: t.Name}))
				return diagnose.ReportOf(got.GetReport()), err
			}
			screen.show(s)
			return runScreen(a, screen)
		},
	}
	cn = a.Connection(c)
	c.Flags().BoolVar(&once, "once", false, "print the tables once, and exit")
	c.Flags().DurationVar(&interval, "interval", 2*time.Second, "time between two updates")
	a.Choose(c, c.Flags(), &order, "sort", "", []string{byRate, byLag, byName},
		"sort by `WHAT`: rate, lag (OLDEST, or LAG for nodes), name")
	v = a.View(c, topJSON{})
	return c
}

// tableNamed returns the table whose name begins with prefix; "" if there is none.
func tableNamed(prefix string) string {
	matches := func(name string) bool { return prefix != "" && strings.HasPrefix(name, prefix) }
	if i := slices.IndexFunc(topTables, matches); i >= 0 {
		return topTables[i]
	}
	return ""
}

// topAddresses are the addresses at which top asks next: the one that has answered, those that the user gave, and those
// of all nodes.
func topAddresses(cn *cli.Connection, last *clusterView) (all []string) {
	for _, address := range slices.Concat([]string{last.from}, cli.HostPorts(cn.Address()), last.Addresses()) {
		if !slices.Contains(all, address) {
			all = append(all, address)
		}
	}
	return all
}

func showTop(a *cli.App, top *topJSON, tables []string) {
	fmt.Fprintln(a.Out, top.State)
	for _, name := range tables {
		fmt.Fprintln(a.Out)
		head, rows := top.table(name)
		if len(rows) == 0 {
			fmt.Fprintln(a.Out, "there are no", name)
			continue
		}
		a.Headed(cellsOf(head, rows))
	}
}

// runScreen shows the screen until the user ends it.
func runScreen(a *cli.App, screen *topScreen) error {
	_, err := tea.NewProgram(screen, tea.WithInput(a.In), tea.WithOutput(cli.Unescaped(a.Out))).Run()
	if err != nil && !errors.Is(err, tea.ErrInterrupted) {
		return &problem.Error{
			ID:   explain.OutputFailed,
			What: "the terminal cannot show the screen",
			Err:  err,
			Todo: "`tidewire top --once` needs no terminal",
		}
	}
	return nil
}

// clusterView is the state of the cluster and its findings, as one node has reported them.
type clusterView struct {
	*diagnose.Snapshot // has only what the admin API shows, which is not enough to compute findings
	report             *diagnose.Report
	from               string // the address of the node
}

var examiningAll = cli.Examining(&adminv1.ExamineRequest{WithState: true})

func clusterViewOf(got *adminv1.ExamineResponse, from string, err error) (*clusterView, error) {
	if err != nil {
		return nil, err
	}
	return &clusterView{Snapshot: diagnose.NewSnapshot(got.State), report: diagnose.ReportOf(got.Report), from: from}, nil
}
