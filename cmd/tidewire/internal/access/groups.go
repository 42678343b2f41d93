package access

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
)

// groupFlag is --group. Only a JWT tells the groups of its user, so the cluster cannot look them up.
type groupFlag []string

func (g *groupFlag) add(a *cli.App, c *cobra.Command) {
	c.Flags().StringArrayVar((*[]string)(g), "group", nil,
		"`NAME` of a group in the JWT of WHO, such as web or corp:group:web; may be repeated")
	a.CompleteFlag(c, "group", cobra.NoFileCompletions)
}

// roles returns the roles that the groups give the user who.
func (g groupFlag) roles(who string) (roles []string, _ error) {
	if err := creds.NoToken(g...); err != nil || len(g) == 0 {
		return nil, err
	}
	prefix, _, ok := strings.Cut(who, ":")
	if !ok {
		return nil, errors.New("--group needs the user of an issuer, such as corp:ann")
	}
	for _, group := range g {
		if strings.HasPrefix(group, prefix+":group:") {
			roles = append(roles, group)
			continue
		}
		id, err := auth.FromIssuer(prefix, "user", []string{group})
		if err != nil || len(id.Groups()) == 0 {
			return nil, fmt.Errorf("--group %q is empty or too long", group)
		}
		roles = append(roles, id.Groups()...)
	}
	return roles, nil
}
