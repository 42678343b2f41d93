package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/moves"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Command returns `tidewire cluster`.
func Command(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "cluster",
		Short: "Show the nodes of a cluster, and change which nodes do the work",
		Long: `Show the nodes of a cluster and any problems, take nodes out of the cluster for a while or
permanently, and spread the work over new ones. The commands work with any node of the cluster.`,
		Example: "  tidewire cluster status\n  tidewire cluster can-stop 2 --wait     # before you restart node 2\n" +
			"  tidewire cluster drain 2               # before you stop node 2 for maintenance\n" +
			"  tidewire cluster replace 2 --with 4    # move everything from an old machine to a new one\n" +
			"  tidewire cluster rebalance             # after nodes have joined",
	}
	c.AddCommand(clusterStatusCommand(a), clusterCanStopCommand(a), clusterTransferCommand(a), clusterDrainCommand(a),
		clusterUndrainCommand(a), clusterRemoveCommand(a),
		clusterReplaceCommand(a), clusterRebalanceCommand(a), clusterRecoverCommand(a), clusterUpgradeCommand(a))
	return c
}

// clusterJSON is a cluster as --json prints it.
type clusterJSON struct {
	ID       string       `json:"id" doc:"id of the cluster, 32 hexadecimal digits"`
	Quorum   uint32       `json:"quorum" doc:"number of voting nodes that must be up to create, change or delete a stream"`
	Nodes    []memberJSON `json:"nodes" doc:"nodes of the cluster, ordered by number"`
	Problems []string     `json:"problems" doc:"the findings about nodes and replicas for whose end --wait waits, each as a text with its remedy, the worst first"`

	Findings diagnose.Findings `json:"findings" doc:"all problems and warnings, as tidewire why shows them"`

	Rebalancing bool           `json:"rebalancing" doc:"the cluster is spreading its replicas evenly"`
	Moves       []moveJSON     `json:"moves" doc:"partitions whose replicas are moving now"`
	Left        moves.WorkJSON `json:"left" doc:"what is left to move, including what has not begun yet"`

	DataFormat *dataFormatJSON `json:"data_format,omitempty" doc:"the data format, and whether a rollback is possible"`

	Mirrors *diagnose.Mirrors `json:"mirrors,omitempty" doc:"the streams that are mirrors or read-only; missing if there are none"`
}

// stable reports whether there is no problem, nothing moves and no node is leaving.
func (c *clusterJSON) stable() bool {
	return len(c.Problems) == 0 && c.Left == (moves.WorkJSON{}) && !c.Rebalancing &&
		!slices.ContainsFunc(c.Nodes, func(n memberJSON) bool { return n.Removing })
}

type memberJSON struct {
	ID          uint64     `json:"id" doc:"number of the node in the cluster"`
	Incarnation uint64     `json:"incarnation" doc:"how many times the node has joined with an empty disk"`
	Address     string     `json:"address" doc:"address at which other nodes and clients reach the node"`
	External    string     `json:"external_address,omitempty" doc:"where outside clients reach the node"`
	Zone        string     `json:"zone,omitempty" doc:"the zone in which the node runs"`
	Reachable   bool       `json:"reachable" doc:"the node that was asked can reach this node"`
	Heard       *time.Time `json:"heard,omitempty" doc:"when the node that was asked last heard from this node"`
	Role        string     `json:"role" doc:"role in the catalog of streams: leader, voter or learner"`
	Leads       uint32     `json:"leads" doc:"number of partitions that the node leads"`
	Partitions  uint32     `json:"partitions" doc:"number of partitions that have a replica on the node"`
	Lag         uint64     `json:"lag" doc:"records that the node's replicas still lack"`
	Drained     bool       `json:"drained,omitempty" doc:"the node leads nothing and gets no new replicas"`
	Slow        bool       `json:"slow,omitempty" doc:"the autopilot has found its disk slow, and lets other nodes lead"`
	Probation   string     `json:"probation,omitempty" doc:"why it is on probation: silent, disk-hangs, pauses, disk-stalls or network-stalls"`
	Removing    bool       `json:"removing,omitempty" doc:"the node is leaving the cluster"`
	Successor   uint64     `json:"successor,omitempty" doc:"the node that takes the replicas of a node that is leaving; missing if any node may take them"`
	Version     string     `json:"version,omitempty" doc:"version of the node's software"`
	Disk        *diskJSON  `json:"disk,omitempty" doc:"file system of the node's data directory"`

	NewestFormat uint32 `json:"newest_format,omitempty" doc:"newest data format that the node's build reads; it tells builds with the same version apart"`
}

func clusterStatusCommand(a *cli.App) *cobra.Command {
	var wait time.Duration
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:     "status",
		Aliases: []string{"show", "ls"},
		Short:   "Show the nodes and any problems",
		Long: `Show every node of the cluster: whether the node answers, its role in the catalog of
streams, how many partitions it leads and stores, and how many records its replicas still
lack. Below the nodes, the command shows their versions, whether a rollback is possible, the
replicas that are moving, and the problems and warnings that tidewire why finds.

With --wait, the command asks again until all nodes work and have their records, and
everything has moved. It fails if that takes longer. It does not wait for consumers, or for
what is only slow. Before you stop a node, ask tidewire cluster can-stop.`,
		Example: "  tidewire cluster status\n  tidewire cluster status --wait 5m && echo healthy\n  tidewire cluster status -o json | jq -r '.problems[]'",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if wait < 0 {
				return cli.Usage(c, errors.New("--wait must not be below 0"))
			}
			ctx, stop := cli.Interruptible(c.Context())
			defer stop()
			j, err := awaitStable(ctx, cn, wait)
			if err != nil {
				return err
			}
			j.Findings.AddFlags(cli.ConnectionFlags(c))
			if err := v.Print(j, func() { showCluster(a, &j, v.Wide()) }); err != nil || wait == 0 || j.stable() {
				return err
			}
			what := "the cluster still has problems after %v"
			if len(j.Problems) == 0 {
				what = "replicas are still moving after %v"
			}
			return &problem.Error{ID: explain.StillWrong, What: fmt.Sprintf(what, wait)}
		},
	}
	cn = a.Connection(c)
	c.Flags().DurationVar(&wait, "wait", 0, "ask again until there is no problem and nothing moves, for at most `DURATION`")
	v = a.View(c, clusterJSON{})
	return c
}

// awaitStable asks for the state of the cluster, at least once, until the cluster is stable or the time wait is over.
func awaitStable(ctx context.Context, cn *cli.Connection, wait time.Duration) (clusterJSON, error) {
	deadline := time.Now().Add(wait)
	for {
		got, err := clusterStatus(ctx, cn, true /* findings */)
		left := time.Until(deadline)
		if (err == nil && got.stable()) || left <= 0 {
			return got, err
		}
		if !backoff.Sleep(ctx, min(left, cli.HealthAgain)) {
			return got, err
		}
	}
}

// clusterStatus asks a node for the members and the moves of the cluster. With findings, it also gets the problems and
// the state of the mirrors.
func clusterStatus(ctx context.Context, cn *cli.Connection, findings bool) (j clusterJSON, err error) {
	err = cn.AdminCall(ctx, explain.NodeRequest, "the cluster cannot be shown",
		func(ctx context.Context, conn *grpc.ClientConn) error {
			got, err := adminv1.NewClusterServiceClient(conn).GetCluster(ctx,
				&adminv1.GetClusterRequest{WithFindings: findings})
			if err != nil {
				return err
			}
			moving, err := adminv1.NewClusterServiceClient(conn).ListMoves(ctx, &adminv1.ListMovesRequest{})
			j = toClusterJSON(got.Cluster, moving)
			if findings && err == nil {
				// The state of the nodes is worth showing even if the user may not list streams.
				streams, _, _ := cli.ListStreams(ctx, adminv1.NewStreamServiceClient(conn), &adminv1.ListStreamsRequest{})
				j.Mirrors = diagnose.SumMirrors(streams...)
			}
			return err
		})
	return j, err
}

func toClusterJSON(c *adminv1.Cluster, moving *adminv1.ListMovesResponse) clusterJSON {
	j := clusterJSON{
		ID:          c.GetId(),
		Quorum:      c.GetQuorum(),
		Nodes:       []memberJSON{},
		Problems:    append([]string{}, c.GetProblems()...),
		Findings:    diagnose.FindingsOf(c.GetFindings()),
		Rebalancing: c.GetRebalancing(),
		Moves:       toMovesJSON(moving.GetMoves()),
		Left:        moves.ToWorkJSON(moving.GetLeft()),
	}
	j.DataFormat = toDataFormatJSON(c)
	for _, n := range c.GetNodes() {
		m := memberJSON{
			ID:           n.Id,
			Incarnation:  n.Incarnation,
			Address:      n.Address,
			Reachable:    n.Reachable,
			Role:         n.Role,
			Leads:        n.Leads,
			Partitions:   n.Partitions,
			Lag:          n.Lag,
			Version:      n.Version,
			Drained:      n.Drained,
			Removing:     n.Removing,
			Successor:    n.Successor,
			Zone:         n.Zone,
			Slow:         n.Slow,
			NewestFormat: n.NewestFormat,
			External:     n.ExternalAddress,
			Probation:    n.Probation.GetCause(),
		}
		if n.HeardTime != nil {
			m.Heard = prose.TimeOf(n.HeardTime.AsTime())
		}
		if n.Disk != nil {
			m.Disk = &diskJSON{Total: n.Disk.TotalBytes, Free: n.Disk.FreeBytes}
		}
		j.Nodes = append(j.Nodes, m)
	}
	return j
}

func showCluster(a *cli.App, c *clusterJSON, wide bool) {
	up := 0
	for i := range c.Nodes {
		if c.Nodes[i].Reachable {
			up++
		}
	}
	state := "no problems"
	switch {
	case len(c.Problems) > 0 || len(c.Findings) > 0 && c.Findings[0].Level == diagnose.LevelProblem:
		state = c.Findings.Summary()
	case len(c.Findings) > 0:
		state += ", " + c.Findings.Summary()
	}
	fmt.Fprintf(a.Out, "cluster %s: %d of %s up, %s\n", c.ID, up, prose.Plural(len(c.Nodes), "node"), state)
	if m := c.Mirrors; m != nil {
		fmt.Fprintf(a.Out, "%s: %s\n", prose.Plural(m.Streams+m.ReadOnly, "stream"), m.Describe(time.Now()))
	}
	fmt.Fprintln(a.Out)
	head := []string{"NODE", "ADDRESS", "STATE", "CATALOG", "LEADS", "PARTITIONS", "LAG", "DISK FREE"}
	zones := slices.ContainsFunc(c.Nodes, func(n memberJSON) bool { return n.Zone != "" })
	if zones {
		head = append(head, "ZONE")
	}
	external := slices.ContainsFunc(c.Nodes, func(n memberJSON) bool { return n.External != "" })
	if external {
		head = append(head, "EXTERNAL")
	}
	if wide {
		head = append(head, "VERSION", "INCARNATION", "HEARD")
	}
	rows := [][]string{head}
	for i := range c.Nodes {
		n := &c.Nodes[i]
		state := "up"
		free := "not known"
		heard := "never"
		if !n.Reachable {
			state = "down"
		}
		switch {
		case n.Removing:
			state += ", leaving"
		case n.Drained:
			state += ", drained"
		case n.Slow:
			state += ", slow"
		}
		if n.Probation != "" && n.Reachable {
			state += ", on probation"
		}
		if n.Disk != nil {
			free = prose.Size(n.Disk.Free)
		}
		if n.Heard != nil {
			heard = n.Heard.Format(time.RFC3339)
		}
		row := []string{strconv.FormatUint(n.ID, 10), n.Address, state, n.Role, prose.Count(n.Leads),
			prose.Count(n.Partitions), prose.Count(n.Lag), free}
		if !n.Reachable {
			row[5], row[6] = "-", "-" // PARTITIONS and LAG: only the node itself knows them
		}
		if zones {
			row = append(row, prose.OrDash(n.Zone))
		}
		if external {
			row = append(row, prose.OrDash(n.External))
		}
		if wide {
			row = append(row, n.Version, strconv.FormatUint(n.Incarnation, 10), heard)
		}
		rows = append(rows, row)
	}
	a.Headed(rows)
	fmt.Fprint(a.Out, describeVersions(c))
	showMoves(a, c.Moves, &c.Left)
	a.ShowFindings(c.Findings, wide)
}
