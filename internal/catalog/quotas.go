package catalog

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/auth"
)

// MaxQuotas is how many clients and roles can have a quota.
const MaxQuotas = 200

// findQuota returns the position that the quota of a name has in a.Quotas, or would have.
func (a *Access) findQuota(who string) (at int, found bool) {
	return slices.BinarySearchFunc(a.Quotas, who, func(q auth.Quota, who string) int {
		return strings.Compare(q.Who, who)
	})
}

// setQuota replaces the quota of a name, and returns the old one. A quota without limits removes it.
func (a *Access) setQuota(cmd *command) (r result, changed bool) {
	at, found := a.findQuota(cmd.Quota.Who)
	end := at
	if found {
		r.quota = &a.Quotas[at]
		end = at + 1
	}
	var put []auth.Quota
	if cmd.Quota.Limits != (auth.Amounts{}) {
		put = append(put, *cmd.Quota)
	}
	changed = !slices.Equal(a.Quotas[at:end], put)
	a.Quotas = slices.Concat(a.Quotas[:at], put, a.Quotas[end:])
	if len(a.Quotas) > MaxQuotas {
		r.err = &AccessError{
			Detail: fmt.Sprintf(
				"there are already %d quotas, which is the limit: give one to a role instead of to each client",
				MaxQuotas),
			reason: ErrLimit,
		}
	}
	return r, changed
}

// SetQuota gives a client or role a quota in place of the one that it has.
//
// Errors: auth.ErrQuota; those of AddRules.
func (c *Catalog) SetQuota(ctx context.Context, q auth.Quota) error {
	if err := q.Check(); err != nil {
		return err
	}
	_, err := c.propose(ctx, command{Op: opSetQuota, Quota: &q})
	return err
}

// RemoveQuota removes the quota of a client or role, and returns it. It returns nil if the name has none.
//
// Errors: those of AddRules.
func (c *Catalog) RemoveQuota(ctx context.Context, who string) (*auth.Quota, error) {
	r, err := c.propose(ctx, command{Op: opSetQuota, Quota: &auth.Quota{Who: who}})
	return r.quota, err
}
