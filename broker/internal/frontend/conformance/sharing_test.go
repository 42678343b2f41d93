//go:build sim || faults

package conformance_test

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// A client beside a refused one. Both have the same credential and host, so the node may serve them with one client.

// neighbour is second, but callers of the Go client share that client.
func (c *cell) neighbour() *cell {
	if c.door == nativeDoor {
		return new(*c)
	}
	return c.second()
}

func publishesBesideDenied(c *cell) {
	denied := c.record
	denied.Subject = c.name + ".denied"
	c.rules = append(c.rules, auth.Rule{Effect: auth.Deny, Who: c.name, Rights: auth.Rights, Subject: denied.Subject})
	c.publishesBeside(denied, func(err error) bool { return is(err, wire.CodeDenied) })
}

// publishesBeside has several clients publish at the same time, so that their records share batches. Each sends good
// and bad records in turn. The stream must have the good ones, once and in order.
func (c *cell) publishesBeside(bad client.Message, isRefusal func(error) bool) {
	c.records = nil
	c.build()
	term, clients := c.term(), []*cell{c.neighbour(), c.neighbour(), c.neighbour(), c.neighbour()}
	want := make([][]string, len(clients))
	for round := range 4 {
		var all sync.WaitGroup
		for i, one := range clients {
			value, good := fmt.Sprint(i, " in round ", round), (i+round)%2 == 0
			if one.record = bad; good {
				one.record, want[i] = c.record, append(want[i], value)
			}
			one.record.Value = []byte(value)
			all.Go(func() {
				if _, err := one.do(); good && err != nil || !good && !isRefusal(err) {
					c.t.Errorf("client %s, with a good record %t: %v", value, good, err)
				}
			})
		}
		all.Wait()
	}
	c.publishLast()
	got, err := c.admin.follow(c, &logv1.ConsumeStreamRequest{Filter: c.filter(), Start: FromFirst()})
	if c.term() != term { // do has repeated records without an id
		got = firstTimes(got)
	}
	slices.SortStableFunc(got, func(a, b string) int { return cmp.Compare(a[0], b[0]) }) // by client
	if want := append(slices.Concat(want...), last); err != nil || !slices.Equal(got, want) {
		c.t.Errorf("the stream has %q, %v; want %q", got, err, want)
	}
}

// The other client uses a stream whose target is denied. A reader that waits for records is open meanwhile.
func succeedsBesideDenied(c *cell) {
	finish := c.buildAndBegin(func() {})
	other := c.neighbour()
	other.plan()
	other.end, other.rules = 0, append(c.allow(auth.Rights, other.name, other.filter()),
		auth.Rule{Effect: auth.Deny, Who: c.name, Rights: auth.Rights, Subject: other.subject})
	other.buildStream()
	if finish != nil {
		other.refusedWith(wire.CodeDenied)
		c.publishLast()
		if got, err := finish(); err != nil || !slices.Equal(got, []string{first, target, last}) {
			c.t.Errorf("the allowed reader gets %q, %v", got, err)
		}
		return
	}
	var refusal sync.WaitGroup
	defer refusal.Wait()
	refusal.Go(func() { other.refusedWith(wire.CodeDenied) })
	c.succeeds()
}

// buildAndBegin builds the cell and calls prepare. If the operation waits for new records, the stream lacks its last
// record, the user has read the others, and finish waits for the result. Otherwise finish is nil.
func (c *cell) buildAndBegin(prepare func()) (finish func() ([]string, error)) {
	waits := (c.op == read || c.op == consume) && c.door != consoleDoor
	if waits {
		c.records = c.records[:targetOffset+1]
	}
	c.build()
	if prepare(); !waits {
		return nil
	}
	finish = sync.OnceValues(new(*c).do)
	go finish()
	Eventually(c.t, "the reader has the target", func() bool {
		return slices.ContainsFunc(c.clients(), func(one *adminv1.Client) bool { return one.Read.Records > targetOffset })
	})
	return finish
}

// A replaced credential.

func replacesCertificate(c *cell) {
	c.replaces(func(u *user) {
		u.certs = c.site.ca.Issue(c.t.TempDir(), creds.Holder{Role: creds.Client, Name: c.name})
	}, func(c *cell) ([]string, error) {
		dir, err := creds.Open(c.user.certs, creds.Client)
		c.must(nil, err)
		return failure(c.admin.RevokeCertificate(c.ctx, &adminv1.RevokeCertificateRequest{KeyId: creds.KeyID(dir.Leaf())}))
	})
}

func replacesToken(c *cell) {
	c.replaces(func(u *user) {
		c.must(c.persist(func(c *cell) ([]string, error) {
			made, err := c.admin.CreateToken(c.ctx, &adminv1.CreateTokenRequest{Who: c.name})
			u.token = made.GetSecret()
			return nil, err
		}))
	}, func(c *cell) ([]string, error) {
		token, err := creds.ParseToken(c.user.token)
		c.must(nil, err)
		return failure(c.admin.RevokeToken(c.ctx, &adminv1.RevokeTokenRequest{TokenId: token.ID}))
	})
}

// replaces revokes a credential that is in use. A new one with the same name works at the same node at once. The old
// one gets nothing more, also not through what the node has opened for the new one.
func (c *cell) replaces(issue func(*user), revoke func(*cell) ([]string, error)) {
	login := func() {
		c.user = new(*c.user)
		issue(c.user)
		c.use = c.door.connect(c.user, c.way)
	}
	ctx, giveUp := context.WithCancel(c.ctx)
	defer giveUp()
	c.ctx, c.revoked = ctx, new(atomic.Bool)
	finish := c.buildAndBegin(login)
	old := *c
	if finish == nil {
		c.succeeds()
		finish = old.do
	}
	old.revoked.Store(true)
	c.ctx, c.revoked = Short(c.t), nil
	c.must(c.persist(revoke))
	c.site.confirm(c.t)
	login()
	switch {
	case len(c.records) == targetOffset+1:
		c.publishLast()
	case c.op == put: // the user may have deleted the key
		c.must(failure(c.asAdmin().Publish(c.ctx, c.record)))
	case c.op == restore:
		c.end, old.end = c.end+1, c.end+2
	}
	c.succeeds()

	before := c.state()
	defer time.AfterFunc(time.Second, giveUp).Stop() // some clients try to connect as long as their context lasts
	if got, err := finish(); err == nil || ended(got) {
		c.t.Errorf("the revoked credential gets %q, %v", got, err)
	}
	if after := c.state(); after != before {
		c.t.Errorf("before the revoked credential was used: %s\nafter that: %s", before, after)
	}
}
