package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const autopilotLong = `Show what the autopilot does, would do or cannot do, and its last actions. With a mode, set
that for the entire cluster:

  on       it acts
  advise   it only says what it would do; this is the default
  off      it says nothing, and cancels the moves that it has begun

The autopilot moves the replicas of a node that is down for 15 minutes, a replica of a disk
that is over 80% full, and the leaderships of a disk that is slow for 5 minutes. It also
spreads the replicas of a partition over the zones. The settings autopilot.* change these
limits. It never removes a node, lowers a number of replicas or deletes a record.

If one stream is about to fill a disk, the autopilot advises a rate limit for that stream.
With --throttle, and in the mode on, it sets the limit, and lifts it after the flood.
--throttle=false and the other modes lift its limits at once.`

// autopilotModes says what follows from each mode.
var autopilotModes = map[string]string{
	"on":     "it moves replicas and leaderships by itself",
	"advise": "it says what it would do, and begins nothing",
	"off":    "it does not look after the cluster",
}

// mostActions is how many of the last actions the command shows without -o wide.
const mostActions = 5

// autopilotJSON is the autopilot as --json prints it.
type autopilotJSON struct {
	Mode     string     `json:"mode" doc:"off, advise or on"`
	Throttle bool       `json:"throttle" doc:"in the mode on, it gives a rate limit to a stream that would fill a disk"`
	Previous string     `json:"previous,omitempty" doc:"the mode before; only if the command has set one. Steps and actions are then empty"`
	Unknown  string     `json:"unknown,omitempty" doc:"why the steps are not known"`
	Steps    []stepJSON `json:"steps" doc:"what the autopilot does, would do, waits for or cannot do now"`
	Actions  []stepJSON `json:"actions" doc:"its last 100 actions, the newest first"`
}

type stepJSON struct {
	Status string         `json:"status" doc:"doing, would, waits or cannot; done for an action of the past"`
	Kind   string         `json:"kind" doc:"node-down, node-back, disk-fills, disk-slow, disk-well, zone, give-up, flood or flood-over"`
	Node   uint64         `json:"node" doc:"the node that has the trouble"`
	Reason string         `json:"reason" doc:"the trouble, in a sentence"`
	Change string         `json:"change" doc:"what the autopilot does, or why it does nothing and what helps"`
	Time   *time.Time     `json:"time,omitempty" doc:"when the action began"`
	Stream string         `json:"stream,omitempty" doc:"the stream whose rate limit the step is about"`
	Rate   uint64         `json:"publish_rate,omitempty" doc:"that limit, in bytes a second"`
	Moves  []stepMoveJSON `json:"moves" doc:"the partitions that move; if there are many, the first ones"`
}

type stepMoveJSON struct {
	Stream    string   `json:"stream" doc:"name of the stream"`
	Partition uint32   `json:"partition" doc:"number of the partition"`
	Before    []uint64 `json:"before" doc:"the nodes that were to hold its replicas before"`
	After     []uint64 `json:"after" doc:"the nodes that hold them afterwards"`
}

// AutopilotCommand returns `tidewire autopilot`.
func AutopilotCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	var throttle bool
	c := &cobra.Command{
		Use:     "autopilot [off|advise|on]",
		Short:   "Let the cluster move work away from nodes that are down, full or slow",
		Long:    autopilotLong,
		Example: "  tidewire autopilot            # what it does, or would do\n  tidewire autopilot on\n  tidewire autopilot on --throttle\n  tidewire autopilot -o wide    # with all of its last actions",
		Args:    cobra.MaximumNArgs(1),
		ValidArgs: []string{"off\t" + autopilotModes["off"], "advise\t" + autopilotModes["advise"],
			"on\t" + autopilotModes["on"]},
		RunE: func(c *cobra.Command, args []string) error {
			request := new(adminv1.SetAutopilotRequest)
			if c.Flags().Changed("throttle") {
				request.Throttle = &throttle
			}
			if len(args) == 0 && request.Throttle == nil {
				j, err := getAutopilot(c.Context(), cn)
				if err != nil {
					return err
				}
				return v.Print(j, func() { showAutopilot(a, &j, v.Wide(), time.Now()) })
			}
			if len(args) > 0 {
				request.Mode = args[0]
				if autopilotModes[request.Mode] == "" {
					return cli.Usage(c,
						fmt.Errorf("the autopilot has no mode %q: give off, advise or on, or nothing to see what it does",
							args[0]))
				}
			}
			j, err := setAutopilot(c.Context(), cn, request)
			if err != nil {
				return err
			}
			return v.Print(j, func() { showMode(a, &j) })
		},
	}
	c.Flags().BoolVar(&throttle, "throttle", false,
		"in the mode on, give a rate limit to a stream that would fill a disk; =false: only advise it")
	cn = a.Connection(c)
	v = a.View(c, autopilotJSON{})
	return c
}

func setAutopilot(ctx context.Context, cn *cli.Connection, r *adminv1.SetAutopilotRequest) (j autopilotJSON, err error) {
	err = cn.AdminCall(ctx, explain.NodeRequest, "the mode of the autopilot was not set",
		func(ctx context.Context, conn *grpc.ClientConn) error {
			got, err := adminv1.NewAutopilotServiceClient(conn).SetAutopilot(ctx, r)
			j = autopilotJSON{
				Mode:     cmp.Or(r.Mode, got.GetPreviousMode()),
				Throttle: got.GetThrottle(),
				Previous: got.GetPreviousMode(),
				Steps:    []stepJSON{},
				Actions:  []stepJSON{},
			}
			return err
		})
	return j, err
}

func getAutopilot(ctx context.Context, cn *cli.Connection) (j autopilotJSON, err error) {
	err = cn.AdminCall(ctx, explain.NodeRequest, "the autopilot cannot be shown",
		func(ctx context.Context, conn *grpc.ClientConn) error {
			got, err := adminv1.NewAutopilotServiceClient(conn).GetAutopilot(ctx, &adminv1.GetAutopilotRequest{})
			j = autopilotJSON{
				Mode:     got.GetMode(),
				Throttle: got.GetThrottle(),
				Unknown:  got.GetUnknownReason(),
				Steps:    toStepsJSON(got.GetSteps()),
				Actions:  toStepsJSON(got.GetActions()),
			}
			return err
		})
	return j, err
}

func toStepsJSON(steps []*adminv1.AutopilotStep) []stepJSON {
	all := []stepJSON{}
	for _, s := range steps {
		one := stepJSON{
			Status: s.Status,
			Kind:   s.Kind,
			Node:   s.Node,
			Reason: s.Reason,
			Change: s.Change,
			Stream: s.Stream,
			Rate:   s.PublishRate,
			Moves:  []stepMoveJSON{},
		}
		if s.Time != nil {
			one.Time = prose.TimeOf(s.Time.AsTime())
		}
		for _, m := range s.Moves {
			one.Moves = append(one.Moves, stepMoveJSON{
				Stream:    m.Stream,
				Partition: m.Partition,
				Before:    m.Before,
				After:     m.After,
			})
		}
		all = append(all, one)
	}
	return all
}

// showMode prints the mode. If the mode has just changed, it also says what happens to moves that have begun.
func showMode(a *cli.App, j *autopilotJSON) {
	fmt.Fprintf(a.Out, "autopilot %s: %s\n", j.Mode, autopilotModes[j.Mode])
	if j.Throttle && j.Mode == "on" {
		fmt.Fprintln(a.Out, "it throttles a stream that would fill a disk")
	} else if j.Throttle {
		fmt.Fprintln(a.Out, "in the mode on, it would also throttle a stream that would fill a disk")
	}
	switch {
	case j.Previous == "" || j.Previous == j.Mode:
	case j.Mode == "off":
		fmt.Fprintln(a.Out, "moves that it has begun are cancelled")
	case j.Previous == "on":
		fmt.Fprintln(a.Out, "moves that it has begun continue; `tidewire autopilot off` cancels them")
	}
}

func showAutopilot(a *cli.App, j *autopilotJSON, wide bool, now time.Time) {
	showMode(a, j)
	switch {
	case j.Unknown != "":
		fmt.Fprintln(a.Out)
		a.Paragraph("unknown:", "What it does now is not known: "+j.Unknown+".")
	case len(j.Steps) == 0 && j.Mode != "off":
		fmt.Fprintln(a.Out, "there is nothing to do")
	}
	for i := range j.Steps {
		showStep(a, j.Steps[i].Status+":", "", &j.Steps[i])
	}
	if slices.ContainsFunc(j.Steps, func(s stepJSON) bool { return s.Status == "would" && s.Kind == string(catalog.KindFlood) }) {
		fmt.Fprintln(a.Out, "\n`tidewire autopilot on --throttle` lets it act")
	} else if slices.ContainsFunc(j.Steps, func(s stepJSON) bool { return s.Status == "would" }) {
		fmt.Fprintln(a.Out, "\n`tidewire autopilot on` lets it act")
	}
	// Without the actions that are still running.
	earlier := slices.DeleteFunc(slices.Clone(j.Actions), func(action stepJSON) bool {
		return slices.ContainsFunc(j.Steps, func(s stepJSON) bool {
			return s.Time != nil && s.Time.Equal(*action.Time) && s.Node == action.Node
		})
	})
	for i := range earlier {
		if i == mostActions && !wide {
			fmt.Fprintf(a.Out, "\n-o wide shows %s\n", prose.Numbered(len(earlier)-i, "earlier action", "earlier actions"))
			break
		}
		showStep(a, "earlier:", prose.Roughly(max(now.Sub(*earlier[i].Time), 0))+" ago: ", &earlier[i])
	}
}

func showStep(a *cli.App, label, when string, s *stepJSON) {
	fmt.Fprintln(a.Out)
	a.Paragraph(label, when+s.Reason+" "+s.Change)
	for _, m := range s.Moves {
		fmt.Fprintf(a.Out, "%*s%s, partition %d: %s\n", cli.LabelWidth+2, "", m.Stream, m.Partition, m.describe(s.Kind))
	}
}

// describe says which node loses the replica, and which one gets it.
func (m *stepMoveJSON) describe(kind string) string {
	if kind == string(catalog.KindGiveUp) {
		return "stays on nodes " + cli.NodeList(m.After)
	}
	only := func(nodes, others []uint64) string {
		return cli.NodeList(slices.DeleteFunc(slices.Clone(nodes), func(id uint64) bool {
			return slices.Contains(others, id)
		}))
	}
	return fmt.Sprintf("from node %s to node %s", only(m.Before, m.After), only(m.After, m.Before))
}
