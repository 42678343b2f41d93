package cluster

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// recoveryJSON is the preview and the result of cluster recover.
type recoveryJSON struct {
	Cluster    string                   `json:"cluster" doc:"id of the cluster"`
	Node       uint64                   `json:"node" doc:"number of the node from which the cluster continues"`
	Recovered  bool                     `json:"recovered" doc:"the data directory was changed; false with --dry-run"`
	Lost       []lostNodeJSON           `json:"lost_nodes" doc:"nodes whose data the cluster refuses from now on"`
	Partitions []recoveredPartitionJSON `json:"partitions" doc:"all partitions that the node knows of"`
	Dropped    uint64                   `json:"dropped_catalog_entries" doc:"entries of the catalog that are lost, from the first corrupt one on"`
}

type lostNodeJSON struct {
	ID      uint64 `json:"id" doc:"number of the node"`
	Address string `json:"address" doc:"its last address"`
}

type recoveredPartitionJSON struct {
	Stream    string     `json:"stream" doc:"name of the stream"`
	Deleted   bool       `json:"deleted,omitempty" doc:"the stream is deleted, and can be undeleted"`
	Partition uint32     `json:"partition" doc:"number of the partition"`
	Missing   string     `json:"missing" doc:"what may be missing: nothing; newer, for records from end_offset on; or all"`
	End       uint64     `json:"end_offset" doc:"offset after the last record that the node has"`
	Next      uint64     `json:"next_offset" doc:"offset that the next record gets"`
	Last      *time.Time `json:"last_time,omitempty" doc:"when the last record that the node has was stored"`
	Copying   bool       `json:"copying,omitempty" doc:"the replica was new, and may lack many records"`
	Damaged   int        `json:"damaged,omitempty" doc:"ranges of records that are known to be unreadable"`
}

// errDryRun ends a recovery after its preview.
var errDryRun = errors.New("dry run")

func clusterRecoverCommand(a *cli.App) *cobra.Command {
	var data string
	var dryRun, yes bool
	var v *cli.View
	c := &cobra.Command{
		Use:   "recover [DIR]",
		Short: "Recover a cluster from one node after most disks are lost",
		Long: `Recover a cluster from the data directory of one node, after the disks of most nodes are
lost permanently. If the other nodes are only down, start them instead.

Stop all nodes and clients first, and copy the directory. The command shows what the node
has of each partition, and asks before it changes anything. Records that only the lost nodes
had are gone, and the partitions skip far ahead, so that no offset is used twice.

Afterwards, start the node as usual, and then a new node in place of each lost one, with an
empty directory and --replace. The cluster refuses the old data of all other nodes.

DIR is the data directory. --data names it too.`,
		Example: "  tidewire cluster recover /var/lib/tidewire --dry-run\n  tidewire cluster recover /var/lib/tidewire",
		Args:    cobra.MaximumNArgs(1),
		ValidArgsFunction: func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
			return nil, cobra.ShellCompDirectiveFilterDirs
		},
		RunE: func(c *cobra.Command, args []string) error {
			switch {
			case (len(args) == 1) == (data != ""): // both or neither
				return cli.Usage(c, errors.New("name the data directory of the surviving node, once"))
			case len(args) == 1:
				data = args[0]
			}
			var out recoveryJSON
			err := broker.Recover(c.Context(), data, func(r *broker.Recovery) error {
				out = toRecoveryJSON(r)
				asks := !dryRun && !yes
				if a.Format != cli.FormatJSON && a.Format != cli.FormatYAML {
					printRecovery(a, &out)
				} else if asks {
					return cli.Usage(c, errors.New("with JSON or YAML, give --dry-run or --yes"))
				}
				switch {
				case dryRun:
					return errDryRun
				case asks && !a.Typed:
					return cli.Usage(c,
						errors.New("there is no terminal to ask on: give --yes to do it without a question"))
				case asks && a.Ask("This cannot be undone. Type recover to continue: ") != "recover":
					return &problem.Error{ID: explain.NotConfirmed, What: "nothing was changed: the answer was not recover"}
				}
				return nil
			})
			if _, ok := errors.AsType[*problem.Error](err); ok {
				return err
			}
			if err != nil && err != errDryRun {
				return &problem.Error{
					ID:   broker.ErrorID(err),
					What: "the cluster was not recovered",
					Err:  err,
					Code: cli.NodeExitCode(err),
				}
			}
			out.Recovered = err == nil
			return v.Print(out, func() {
				if dryRun {
					fmt.Fprintln(a.Out, "nothing was changed (--dry-run)")
					return
				}
				fmt.Fprintf(a.Out,
					"recovered. Start node %d as usual. It has the only copy of all records until you have replaced the other nodes:\n",
					out.Node)
				for _, n := range out.Lost {
					fmt.Fprintf(a.Out, "  tidewire server --data EMPTY-DIR --join ADDRESS-OF-NODE-%d --replace %d …\n",
						out.Node, n.ID)
				}
			})
		},
	}
	c.Flags().StringVar(&data, "data", "", "the data `DIR` of the surviving node")
	c.Flags().BoolVar(&dryRun, "dry-run", false, "only show what may be missing")
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	v = a.View(c, recoveryJSON{})
	return c
}

func toRecoveryJSON(r *broker.Recovery) recoveryJSON {
	out := recoveryJSON{Cluster: r.Cluster, Node: r.Node, Dropped: r.Dropped, Partitions: []recoveredPartitionJSON{}}
	for _, n := range r.Lost {
		out.Lost = append(out.Lost, lostNodeJSON{ID: n.ID, Address: n.Address})
	}
	for _, p := range r.Partitions {
		j := recoveredPartitionJSON{
			Stream:    p.Stream,
			Deleted:   p.Deleted,
			Partition: p.Number,
			Missing:   "newer",
			End:       p.End,
			Next:      p.Next,
			Copying:   p.Copying,
			Damaged:   p.Damaged,
		}
		switch {
		case p.Only:
			j.Missing = "nothing"
		case !p.Held:
			j.Missing = "all"
		}
		if last := p.Last.UTC(); !last.IsZero() {
			j.Last = &last
		}
		out.Partitions = append(out.Partitions, j)
	}
	return out
}

func printRecovery(a *cli.App, r *recoveryJSON) {
	var lost []string
	for _, n := range r.Lost {
		lost = append(lost, fmt.Sprintf("node %d (%s)", n.ID, n.Address))
	}
	fmt.Fprintf(a.Out, "Cluster %s continues from node %d. It abandons %s.\n\n",
		r.Cluster, r.Node, strings.Join(lost, ", "))
	rows := [][]string{{"STREAM", "PARTITION", "LAST RECORD (UTC)", "MAY BE MISSING"}}
	for _, p := range r.Partitions {
		last := "-"
		missing := p.Missing
		if p.Last != nil {
			last = p.Last.Format(time.DateTime)
		}
		switch {
		case p.Missing == "all":
			missing = "ALL RECORDS: this node has no replica"
		case p.Missing == "newer":
			missing = fmt.Sprintf("records from offset %d on", p.End)
		}
		if p.Copying && p.Missing == "newer" {
			missing += "; THE REPLICA WAS STILL BEING COPIED"
		}
		if p.Damaged > 0 {
			missing += "; " + prose.Plural(p.Damaged, "corrupt range")
		}
		if p.Deleted {
			p.Stream += " (deleted)"
		}
		rows = append(rows, []string{p.Stream, strconv.Itoa(int(p.Partition)), last, missing})
	}
	a.Uncut(rows)
	if r.Dropped > 0 {
		fmt.Fprintf(a.Out,
			"\nTHE CATALOG IS CORRUPT: its last entries (%d) are dropped, with their streams and ACLs. Another node may have more.\n",
			r.Dropped)
	}
	fmt.Fprint(a.Out,
		"\nChanges that this node has missed are gone too: new streams, settings, ACLs, revoked tokens, erasures, committed offsets.\n")
}
