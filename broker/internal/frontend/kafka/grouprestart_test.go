package kafka_test

import (
	"crypto/rand"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
)

func TestAnyGroupIDSurvivesARestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := StartNode(t, dir, withDoor)
	groupTopic(t, n, "orders", 1)
	ids := []string{"", "team_billing", "team:billing", "team/billing", "$Default", "..", "a\n\x1b[2J", "\xff", "注文",
		strings.Repeat("x", 129), strings.Repeat("x", 10_000)}
	var clients []*groupClient
	for i, id := range ids {
		g := dialGroup(t, n, id)
		if i%2 == 1 {
			g.lead("orders")
		}
		g.is(g.commit("orders", 0, int64(i), ""), nil)
		clients = append(clients, g)
	}
	n.Abort()
	n = StartNode(t, dir, withDoor)
	for i, g := range clients {
		g.conn = dialGroup(t, n, "").conn
		g.has("orders", 0, int64(i), "")
		if want := []string{"Empty", "Stable"}[i%2]; g.listed() != want || g.describe().State != want {
			t.Errorf("group %.20q is listed as %q, want %s", g.group, g.listed(), want)
		}
		if g.is(g.commit("orders", 0, 20, ""), nil); g.member != "" {
			g.is(g.heartbeat(), nil)
			g.is(g.leave(), nil)
		}
		g.is(g.delete(), nil)
	}
}

// The catalog must not keep an earlier generation of a group that has become too large for it.
func TestLargeGroupJoinsAgainAfterARestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := StartNode(t, dir, withDoor)
	g := dialGroup(t, n, "large")
	g.lead("orders")
	g.is(g.beginJoin("orders")().ErrorCode, nil)
	assignment := make([]byte, 900<<10)
	_, _ = rand.Read(assignment)
	g.is(g.sync(kmsg.SyncGroupRequestGroupAssignment{MemberID: g.member, MemberAssignment: assignment}).ErrorCode, nil)
	g.is(g.heartbeat(), nil)
	n.Abort()
	g.conn = dialGroup(t, StartNode(t, dir, withDoor), "").conn
	g.is(g.heartbeat(), kerr.UnknownMemberID)
}
