package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// clientOrders are the values of --sort. Rates and times put the highest first.
var clientOrders = map[string]func(a, b clientJSON) int{
	"id":            func(a, b clientJSON) int { return cmp.Compare(a.Node, b.Node) },
	"user":          func(a, b clientJSON) int { return cmp.Compare(a.who(), b.who()) },
	"name":          func(a, b clientJSON) int { return cmp.Compare(a.Name, b.Name) },
	"age":           func(a, b clientJSON) int { return a.Connected.Compare(b.Connected) },
	"idle":          func(a, b clientJSON) int { return cmp.Compare(b.IdleSeconds, a.IdleSeconds) },
	"publishes":     func(a, b clientJSON) int { return byRecords(a.Published, b.Published) },
	"reads":         func(a, b clientJSON) int { return byRecords(a.Read, b.Read) },
	"publish-bytes": func(a, b clientJSON) int { return byBytes(a.Published, b.Published) },
	"read-bytes":    func(a, b clientJSON) int { return byBytes(a.Read, b.Read) },
}

func byRecords(a, b clientTrafficJSON) int {
	return cmp.Or(cmp.Compare(b.RecordsPerSecond, a.RecordsPerSecond), cmp.Compare(b.Records, a.Records))
}

func byBytes(a, b clientTrafficJSON) int {
	return cmp.Or(cmp.Compare(b.BytesPerSecond, a.BytesPerSecond), cmp.Compare(b.Bytes, a.Bytes))
}

func clientLsCommand(a *cli.App) *cobra.Command {
	request := new(adminv1.ListClientsRequest)
	order := "id"
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:     "ls",
		Aliases: []string{"list"},
		Short:   "List the clients, and how much each publishes and reads",
		Long: `List the connected clients of all nodes. An id begins with the number of the client's node. WHO is
the name in its certificate or token, or else its address. NAME is what it says about itself.

PUBLISHES and READS are records a second over the last 10 to 15 seconds, or bytes if you sort by
bytes. PUBLISHES includes records that the node refuses. IDLE is the time without a record.

If a node cannot be asked, the command names it on standard error, and lists the other clients.`,
		Example: `  tidewire client ls
  tidewire client ls --stream orders --sort publish-bytes   # which client fills this stream?
  tidewire client ls --user billing --node 2 -o wide`,
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if c.Flags().Changed("protocol") && c.Flags().Changed("door") {
				return cli.Usage(c, errors.New("--protocol and --door are the same flag: give one of them"))
			}
			var out clientsJSON
			err := callClientService(c.Context(), cn, "cannot list the clients",
				func(ctx context.Context, s adminv1.ClientServiceClient) (err error) {
					out, err = listClients(ctx, s, request)
					return err
				})
			if err != nil {
				return err
			}
			slices.SortStableFunc(out.Clients, clientOrders[order])
			for _, u := range out.Unlisted {
				fmt.Fprintf(a.Err, "note: %s, so its clients are missing\n", u)
			}
			return v.Print(out, func() {
				switch {
				case len(out.Clients) > 0:
					a.Headed(clientRows(out.Clients, v.Wide(), strings.HasSuffix(order, "-bytes"), time.Now()))
				case isFiltered(request) || len(out.Unlisted) > 0:
					fmt.Fprintln(a.Err, "no client was found")
				default:
					fmt.Fprintln(a.Err, "no client is connected")
				}
			})
		},
	}
	cn = a.Connection(c)
	f := c.Flags()
	f.Uint64Var(&request.Node, "node", 0, "only the clients of the node with this `NUMBER`")
	f.StringVar(&request.User, "user", "", "only the clients with this `NAME` in their certificate or token")
	f.StringVar(&request.Stream,
		"stream", "", "only the clients that have used the stream with this `NAME`, or one of its subjects")
	protocols := []string{"native", "nats", "kafka", "grpc", "http"}
	a.Choose(c, f, &request.Door, "protocol", "", protocols,
		"only the clients of this `PROTOCOL`: "+strings.Join(protocols, ", "))
	a.Choose(c, f, &request.Door, "door", "", protocols, "same as --protocol `PROTOCOL`")
	orders := slices.Sorted(maps.Keys(clientOrders))
	a.Choose(c, f, &order, "sort", "", orders, "`ORDER`: "+strings.Join(orders, ", "))
	cn.CompleteStreams(c)
	a.CompleteFlag(c, "stream", c.ValidArgsFunction)
	c.ValidArgsFunction = cobra.NoFileCompletions
	cn.CompleteNodes(c, "node")
	completeUsers(cn, c)
	v = a.View(c, clientsJSON{})
	return c
}

// isFiltered reports whether a request asks only for some clients.
func isFiltered(r *adminv1.ListClientsRequest) bool {
	return r.Node != 0 || r.User != "" || r.Door != "" || r.Stream != ""
}

// listClients returns the clients of all pages. It overwrites the paging fields of r.
func listClients(ctx context.Context, s adminv1.ClientServiceClient, r *adminv1.ListClientsRequest) (clientsJSON, error) {
	out := newClientsJSON()
	r.PageSize = 1000
	r.PageToken = ""
	for {
		page, err := s.ListClients(ctx, r)
		out.add(page.GetClients(), page.GetUnlisted())
		r.PageToken = page.GetNextPageToken()
		if r.PageToken == "" {
			return out, err
		}
	}
}

func clientRows(clients []clientJSON, wide, bytes bool, now time.Time) [][]string {
	rate := clientTrafficJSON.recordRate
	if bytes {
		rate = clientTrafficJSON.byteRate
	}
	rows := [][]string{{"ID", "PROTOCOL", "WHO", "NAME", "PUBLISHES", "READS", "IDLE"}}
	if wide {
		rows[0] = append(rows[0], "AGE", "ADDRESS", "METHOD", "PUBLISHED", "READ")
	}
	total := func(t clientTrafficJSON) string {
		return fmt.Sprintf("%s (%s)", prose.Count(t.Records), prose.Size(t.Bytes))
	}
	for _, c := range clients {
		row := []string{c.ID, c.Door, c.who(), prose.OrDash(c.Name), rate(c.Published), rate(c.Read), c.idle()}
		if wide {
			row = append(row, prose.Roughly(max(now.Sub(c.Connected), 0)), c.Address, c.Method, total(c.Published),
				total(c.Read))
		}
		rows = append(rows, row)
	}
	return rows
}
