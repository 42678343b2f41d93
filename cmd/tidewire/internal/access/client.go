package access

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const clientLong = `A client is one connection from an application to one node: over the native protocol, NATS,
Kafka, gRPC (LogService) or HTTP. An application that talks to several nodes is a client of each.
Callers of the admin API, the console and other nodes are not listed.

Any node answers for the entire cluster.`

// ClientCommand returns `tidewire client`.
func ClientCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use:     "client",
		Aliases: []string{"clients"},
		Short:   "List, show and disconnect the connected clients",
		Long:    clientLong,
		Example: "  tidewire client ls --sort publishes\n  tidewire client show 2-k7m3xq4abd\n  tidewire client disconnect --user billing",
	}
	c.AddCommand(clientLsCommand(a), clientShowCommand(a), clientDisconnectCommand(a))
	return c
}

// callClientService calls f with the admin API's ClientService. what says what has failed if f does.
func callClientService(
	ctx context.Context, cn *cli.Connection, what string, f func(context.Context, adminv1.ClientServiceClient) error,
) error {
	return cn.AdminCall(ctx, explain.ClientRequest, what, func(ctx context.Context, conn *grpc.ClientConn) error {
		return f(ctx, adminv1.NewClientServiceClient(conn))
	})
}

// clientJSON is a client as --json prints it.
type clientJSON struct {
	ID          string            `json:"id" doc:"id of the connection; the next connection gets another one"`
	Node        uint64            `json:"node" doc:"node to which the client is connected"`
	Protocol    string            `json:"protocol" doc:"native, nats, kafka, grpc or http"`
	Door        string            `json:"door" doc:"same as protocol"`
	Address     string            `json:"address" doc:"address from which the connection comes"`
	User        string            `json:"user,omitempty" doc:"name in the client's certificate or token; missing in a node without certificates"`
	Method      string            `json:"method" doc:"how the client has proved who it is: none, certificate or token"`
	TokenID     string            `json:"token_id,omitempty" doc:"id of its token; it is not secret"`
	Name        string            `json:"name,omitempty" doc:"what the client says about itself; the node does not verify it"`
	Connected   time.Time         `json:"connected" doc:"when the node accepted the client"`
	IdleSeconds float64           `json:"idle_seconds" doc:"time since the client published or read a record; up to 5 seconds too short"`
	Published   clientTrafficJSON `json:"published" doc:"records that the client has sent, also those that the node has refused"`
	Read        clientTrafficJSON `json:"read" doc:"records that the node has sent to the client"`
}

type clientTrafficJSON struct {
	Records          uint64  `json:"records" doc:"records since the client connected"`
	Bytes            uint64  `json:"bytes" doc:"bytes since the client connected"`
	RecordsPerSecond float64 `json:"records_per_second" doc:"over the last 10 to 15 seconds"`
	BytesPerSecond   float64 `json:"bytes_per_second" doc:"over the last 10 to 15 seconds"`
}

// unlistedJSON is a node that could not be asked about its clients.
type unlistedJSON struct {
	Node     uint64 `json:"node" doc:"number of the node"`
	Outdated bool   `json:"outdated" doc:"the node runs a version that cannot list its clients; otherwise it has not answered"`
}

func (u unlistedJSON) String() string {
	return fmt.Sprintf("node %d does not answer", u.Node)
}

// clientsJSON is the result of a request to several nodes.
type clientsJSON struct {
	Clients  []clientJSON   `json:"clients" doc:"the clients"`
	Unlisted []unlistedJSON `json:"unlisted" doc:"nodes that could not be asked"`
}

func newClientsJSON() clientsJSON {
	return clientsJSON{Clients: []clientJSON{}, Unlisted: []unlistedJSON{}}
}

func (j *clientsJSON) add(clients []*adminv1.Client, unlisted []*adminv1.UnlistedNode) {
	for _, c := range clients {
		j.Clients = append(j.Clients, toClientJSON(c))
	}
	for _, u := range unlisted {
		if one := (unlistedJSON{Node: u.Node, Outdated: u.Outdated}); !slices.Contains(j.Unlisted, one) {
			j.Unlisted = append(j.Unlisted, one)
		}
	}
}

func toClientJSON(c *adminv1.Client) clientJSON {
	traffic := func(t *adminv1.ClientTraffic) clientTrafficJSON {
		return clientTrafficJSON{
			Records:          t.GetRecords(),
			Bytes:            t.GetBytes(),
			RecordsPerSecond: t.GetRecordRate(),
			BytesPerSecond:   t.GetByteRate(),
		}
	}
	return clientJSON{
		ID:          c.Id,
		Node:        c.Node,
		Protocol:    c.Door,
		Door:        c.Door,
		Address:     c.Address,
		User:        c.User,
		Method:      c.Method,
		TokenID:     c.TokenId,
		Name:        c.Name,
		Connected:   *prose.TimeOf(c.ConnectTime.AsTime()),
		IdleSeconds: c.Idle.AsDuration().Round(time.Millisecond).Seconds(),
		Published:   traffic(c.Published),
		Read:        traffic(c.Read),
	}
}

func (c *clientJSON) idle() string {
	return prose.Roughly(time.Duration(c.IdleSeconds * float64(time.Second)))
}

// who returns the user, or the address of an anonymous client.
func (c *clientJSON) who() string {
	if c.User == "" {
		return c.Address
	}
	return c.User
}

func (t clientTrafficJSON) recordRate() string { return prose.Rate(t.RecordsPerSecond) }
func (t clientTrafficJSON) byteRate() string   { return prose.Size(uint64(t.BytesPerSecond)) + "/s" }

func (t clientTrafficJSON) String() string {
	return fmt.Sprintf("%s, %s; now %s, %s", prose.Plural(t.Records, "record"), prose.Size(t.Bytes), t.recordRate(),
		t.byteRate())
}

// shownClientJSON is a client with its uses.
type shownClientJSON struct {
	clientJSON
	Uses     []clientUseJSON `json:"uses" doc:"the first 32 things that the client has done on this connection, as far as you may see them"`
	MoreUses bool            `json:"more_uses" doc:"the client has done more than the node remembers"`
}

type clientUseJSON struct {
	Kind     string `json:"kind" doc:"publish, subscribe, consume or fetch"`
	Stream   string `json:"stream,omitempty" doc:"missing if the client has named only subjects"`
	Subject  string `json:"subject,omitempty" doc:"subject or filter, if stream is missing"`
	Consumer string `json:"consumer,omitempty" doc:"name of the consumer, for consume"`
}

func (u clientUseJSON) String() string {
	what := u.Subject
	if u.Stream != "" {
		what = "stream " + u.Stream
	}
	if u.Consumer != "" {
		what += " as " + u.Consumer
	}
	return u.Kind + ": " + what
}

func clientShowCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "show ID",
		Short: "Show a client, and what it publishes and reads",
		Long: `Show who a client is, how much it publishes and reads, and which streams, subjects and consumers
it has used since it connected.`,
		Example: "  tidewire client ls\n  tidewire client show 2-k7m3xq4abd",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			var got *adminv1.GetClientResponse
			err := callClientService(c.Context(), cn, "cannot show the client",
				func(ctx context.Context, s adminv1.ClientServiceClient) (err error) {
					got, err = s.GetClient(ctx, &adminv1.GetClientRequest{ClientId: args[0]})
					return err
				})
			if err != nil {
				return err
			}
			out := shownClientJSON{
				clientJSON: toClientJSON(got.Client),
				Uses:       []clientUseJSON{},
				MoreUses:   got.Client.MoreUses,
			}
			for _, u := range got.Client.Uses {
				out.Uses = append(out.Uses, clientUseJSON{
					Kind:     u.Kind,
					Stream:   u.Stream,
					Subject:  u.Subject,
					Consumer: u.Consumer,
				})
			}
			return v.Print(out, func() { showClient(a, &out) })
		},
	}
	cn = a.Connection(c)
	completeClients(cn, c, 1)
	v = a.View(c, shownClientJSON{})
	return c
}

func showClient(a *cli.App, c *shownClientJSON) {
	user := "anonymous"
	if c.User != "" {
		user = strings.TrimSpace(fmt.Sprintf("%s, by %s %s", c.User, c.Method, c.TokenID))
	}
	rows := [][]string{
		{"client", c.ID},
		{"node", fmt.Sprint(c.Node)},
		{"protocol", c.Door},
		{"address", c.Address},
		{"user", user},
		{"name", prose.OrDash(c.Name)},
		{"connected", c.Connected.Format(time.RFC3339)},
		{"idle", c.idle()},
		{"published", c.Published.String()},
		{"read", c.Read.String()},
	}
	label := "has used"
	for _, u := range c.Uses {
		rows = append(rows, []string{label, u.String()})
		label = ""
	}
	if c.MoreUses {
		rows = append(rows, []string{label, "more than the node remembers"})
	}
	a.Details(rows)
}

// completeClients sets up shell completion with the ids of clients, for the first most arguments of c, or all if most
// is -1.
func completeClients(cn *cli.Connection, c *cobra.Command, most int) {
	cn.CompleteWith(c, func(ctx context.Context, conn *grpc.ClientConn, args []string) (ids []string, err error) {
		if len(args) == most {
			return nil, nil
		}
		found, err := listClients(ctx, adminv1.NewClientServiceClient(conn), new(adminv1.ListClientsRequest))
		for _, one := range found.Clients {
			if !slices.Contains(args, one.ID) {
				// Not the name: a client chooses it freely, so it must not reach a shell.
				ids = append(ids, cobra.CompletionWithDesc(one.ID, one.who()))
			}
		}
		return ids, err
	})
}

// completeUsers completes --user with the users that are connected.
func completeUsers(cn *cli.Connection, c *cobra.Command) {
	var flag cobra.Command
	cn.CompleteWith(&flag, func(ctx context.Context, conn *grpc.ClientConn, _ []string) (users []string, err error) {
		found, err := listClients(ctx, adminv1.NewClientServiceClient(conn), new(adminv1.ListClientsRequest))
		for _, one := range found.Clients {
			if one.User != "" {
				users = append(users, one.User)
			}
		}
		slices.Sort(users)
		return slices.Compact(users), err
	})
	cn.App.CompleteFlag(c, "user", flag.ValidArgsFunction)
}
