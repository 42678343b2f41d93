package access

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// disconnectedJSON is the result of client disconnect. It has the first 1000 clients.
type disconnectedJSON struct {
	Count uint64 `json:"count" doc:"how many clients were disconnected; clients has the first 1000"`
	clientsJSON
}

func clientDisconnectCommand(a *cli.App) *cobra.Command {
	var user string
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "disconnect [ID...]",
		Short: "Close the connections of clients",
		Long: `Close the connections with these ids, or all connections of a user. It needs the admin permission
on all subjects, and the audit log records it.

Most clients reconnect at once, and get a new id. To keep a client out, revoke
its token (tidewire token revoke), or deny it its permissions (tidewire acl deny).

The exit code is 1 if a client that you have named is not connected, or if a node that may have
one of the clients cannot be asked. The other clients are still disconnected.`,
		Example: "  tidewire client disconnect 2-k7m3xq4abd\n  tidewire client disconnect --user billing",
		Args:    cobra.ArbitraryArgs,
		RunE: func(c *cobra.Command, ids []string) error {
			if (len(ids) == 0) == (user == "") {
				return cli.Usage(c, errors.New("give either the ids of clients, or --user"))
			}
			var got *adminv1.DisconnectClientsResponse
			err := callClientService(c.Context(), cn, "cannot disconnect the clients",
				func(ctx context.Context, s adminv1.ClientServiceClient) (err error) {
					got, err = s.DisconnectClients(ctx, &adminv1.DisconnectClientsRequest{ClientIds: ids, User: user})
					return err
				})
			if err != nil {
				return err
			}
			out := disconnectedJSON{Count: got.Count, clientsJSON: newClientsJSON()}
			out.add(got.Clients, got.Unlisted)
			err = v.Print(out, func() {
				for _, one := range out.Clients {
					fmt.Fprintf(a.Out, "client %s (%s, %s) is disconnected\n", one.ID, one.who(), one.Door)
				}
				if more := out.Count - uint64(len(out.Clients)); more > 0 {
					fmt.Fprintf(a.Out, "and %s more\n", prose.Count(more))
				}
				if out.Count == 0 && user != "" && len(out.Unlisted) == 0 {
					fmt.Fprintf(a.Err, "no client is connected as %s\n", user)
				}
			})
			if err != nil {
				return err
			}
			return out.missedError(ids)
		},
	}
	cn = a.Connection(c)
	c.Flags().StringVar(&user, "user", "", "disconnect all clients with this `NAME` in their certificate or token")
	completeClients(cn, c, -1 /* any number */)
	completeUsers(cn, c)
	v = a.View(c, disconnectedJSON{})
	return c
}

// missedError returns an error if clients may still be connected, or if one of the ids was not connected.
func (d *disconnectedJSON) missedError(ids []string) error {
	if len(d.Unlisted) > 0 {
		var why []string
		for _, u := range d.Unlisted {
			why = append(why, u.String())
		}
		return &problem.Error{
			ID:   explain.ClientsUnlisted,
			What: "some clients may still be connected",
			Err:  errors.New(prose.SomeNames(why)),
		}
	}
	ids = slices.DeleteFunc(slices.Clone(ids), func(id string) bool {
		return slices.ContainsFunc(d.Clients, func(c clientJSON) bool { return c.ID == id })
	})
	if len(ids) > 0 {
		return &problem.Error{ID: explain.UnknownClient, What: "not connected: " + prose.SomeNames(ids)}
	}
	return nil
}
