package kafka_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc/codes"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// groupTopic makes a stream with so many records in partition 0.
func groupTopic(t *testing.T, n *node.Node, name string, records int) *catalog.Stream {
	t.Helper()
	st := CreateOn(t, n, catalog.StreamSpec{Name: name, Subjects: []string{name, name + ".>"}})
	Publish(t, n, st, Values(name, records, "%d")...)
	return st
}

func TestGroupsOnOneNode(t *testing.T) {
	t.Parallel()
	core, logs := observer.New(zap.WarnLevel)
	n := StartNode(t, t.TempDir(), withDoor, func(c *env.Config) { c.Logger = zap.New(core) })
	said := func(t *testing.T, words string) {
		t.Helper()
		if logs.FilterField(zap.String("why", words)).Len() == 0 {
			t.Errorf("the log lacks %q: %v", words, logs.All())
		}
	}
	api := Administer(t, n)
	service := adminv1.NewConsumerServiceClient(api.Conn)
	show := func(t *testing.T, name string) *adminv1.Consumer {
		t.Helper()
		got, err := service.GetConsumer(api.Ctx, &adminv1.GetConsumerRequest{Consumer: name})
		if err != nil {
			t.Fatal(err)
		}
		return got.Consumer
	}
	orders := groupTopic(t, n, "orders", 10)
	groupTopic(t, n, "bills", 3)

	t.Run("rebalance", func(t *testing.T) {
		a, b := dialGroup(t, n, "rebalance"), dialGroup(t, n, "rebalance")
		a.lead("orders")
		b.is(b.commit("orders", 0, 1, ""), kerr.UnknownMemberID)
		joining := b.beginJoin("orders")
		Eventually(t, "the first member learns of the second", func() bool { return a.heartbeat() == kerr.RebalanceInProgress.Code })
		a.is(a.commit("orders", 0, 4, ""), nil)
		if led, other := a.beginJoin("orders")(), joining(); led.LeaderID != a.member || len(led.Members) != 2 || other.LeaderID != a.member || len(other.Members) > 0 ||
			a.generation != 2 || b.generation != 2 || *other.Protocol != "range" {
			t.Fatalf("the members get %+v and %+v", led, other)
		}
		a.is(a.commit("orders", 0, 5, ""), kerr.RebalanceInProgress)
		a.is(a.sync(kmsg.SyncGroupRequestGroupAssignment{MemberID: b.member, MemberAssignment: []byte("all")}).ErrorCode, nil)
		if got := b.sync(); got.ErrorCode != 0 || string(got.MemberAssignment) != "all" {
			t.Fatalf("the second member gets %+v", got)
		}
		if about := a.describe(); about.State != "Stable" || len(about.Members) != 2 || string(about.Members[1].MemberAssignment) != "all" ||
			about.Members[1].ClientID != "test" || about.Members[1].ClientHost != "/127.0.0.1" || a.listed("stable") != "Stable" || a.listed("Empty") != "" {
			t.Errorf("the group is %+v", about)
		}
		a.generation--
		a.is(a.commit("orders", 0, 9, ""), kerr.IllegalGeneration)
		b.has("orders", 0, 4, "")
		a.is(a.leave(), nil)
		b.is(b.heartbeat(), kerr.RebalanceInProgress)
	})

	t.Run("static member", func(t *testing.T) {
		old, restarted := dialGroup(t, n, "static"), dialGroup(t, n, "static")
		old.instance, restarted.instance = new("pod-1"), new("pod-1")
		old.lead("orders")
		if j := restarted.beginJoin("orders")(); j.ErrorCode != 0 || j.Generation != old.generation || len(restarted.sync().MemberAssignment) == 0 {
			t.Fatalf("after a restart, the member gets %+v", j)
		}
		old.is(old.heartbeat(), kerr.FencedInstanceID)
		old.is(old.commit("orders", 0, 1, ""), kerr.FencedInstanceID)
		old.member = "" // an operator knows only the instance
		old.is(old.leave(), nil)
		restarted.is(restarted.heartbeat(), kerr.UnknownMemberID)
	})

	t.Run("oldest versions, and a silent member", func(t *testing.T) {
		g := dialGroup(t, n, "old")
		req := g.joinRequest("orders")
		req.Version, req.SessionTimeoutMillis = 0, 1000
		j := g.send(req)().(*kmsg.JoinGroupResponse)
		g.is(j.ErrorCode, nil)
		p := g.send(&kmsg.OffsetFetchRequest{Version: 1, Group: "old", Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "orders", Partitions: []int32{0, 0}}}})().(*kmsg.OffsetFetchResponse).Topics[0].Partitions
		if len(p) != 1 || p[0].Offset != -1 || p[0].ErrorCode != 0 {
			t.Errorf("the offsets are %+v", p)
		}
		Eventually(t, "the session ends", func() bool { return g.describe().State == "Dead" })
		g.is(g.send(&kmsg.LeaveGroupRequest{Group: "old", MemberID: j.MemberID})().(*kmsg.LeaveGroupResponse).ErrorCode, kerr.UnknownMemberID)
	})

	t.Run("offsets", func(t *testing.T) {
		g := dialGroup(t, n, "offsets")
		g.has("orders", 0, -1, "")
		g.has("orders", 1, -1, "")
		g.has("absent", 0, -1, "")
		g.is(g.commit("absent", 0, 1, ""), kerr.UnknownTopicOrPartition)
		g.is(g.commit("orders", -1, 1, ""), kerr.UnknownTopicOrPartition)
		for _, offset := range []int64{7, 1 << 62, 0, 3} { // forward, beyond the end, and back
			metadata := fmt.Sprint("\xff", offset)
			g.is(g.commit("orders", 0, offset, metadata), nil)
			g.has("orders", 0, offset, metadata)
			if c := show(t, "offsets"); c.Lag.Records != uint64(max(10-offset, 0)) || !slices.Equal(c.Members, []string{"(Kafka)"}) {
				t.Errorf("at offset %d, the consumer is %v", offset, c)
			}
		}
		raft := ReplicaOn(t, n, orders).Raft.Group()
		before := raft.Applied()
		g.is(g.commit("orders", 0, 3, "\xff3"), nil)
		g.is(g.commit("orders", 0, -1, ""), nil)
		g.is(g.commit("orders", 0, 4, strings.Repeat("m", 4097)), kerr.OffsetMetadataTooLarge)
		if g.has("orders", 0, 3, "\xff3"); raft.Applied() != before {
			t.Error("a commit that changes nothing is in the log")
		}
		g.is(g.commit("bills", 0, 2, strings.Repeat("m", 4096)), nil)
		if got := g.topics(); len(got) != 2 || g.listed() != "Empty" || g.describe().State != "Empty" {
			t.Errorf("the group has offsets in %v", got)
		}

		g.lead("orders")
		g.is(g.delete(), kerr.NonEmptyGroup)
		g.is(g.deleteOffset("orders"), kerr.GroupSubscribedToTopic)
		g.is(g.deleteOffset("bills"), nil)
		g.is(g.deleteOffset("bills"), nil) // there is none
		g.has("bills", 0, -1, "")
		g.is(g.leave(), nil)
		g.is(g.delete(), nil)
		g.is(g.delete(), kerr.GroupIDNotFound)
		g.is(g.deleteOffset("orders"), kerr.GroupIDNotFound)
		if g.has("orders", 0, -1, ""); g.listed() != "" || g.describe().State != "Dead" {
			t.Error("the group is still there")
		}
	})

	t.Run("operators", func(t *testing.T) {
		g := dialGroup(t, n, "seen")
		g.lead("orders")
		g.is(g.commit("orders", 0, 4, "m"), nil)
		if c := show(t, "seen"); !slices.Equal(c.Members, []string{g.member}) || c.PartitionStates[0].Owner != g.member || c.Lag.Records != 6 {
			t.Errorf("the consumer is %v", c)
		}
		if problems, _ := Examined(t, n).Why(diagnose.Target{}).Findings.Problems(); strings.Contains(fmt.Sprint(problems), "seen") {
			t.Errorf("a working group has problems: %q", problems)
		}
		_, seek := service.SeekConsumer(api.Ctx, &adminv1.SeekConsumerRequest{Consumer: "seen", To: &adminv1.SeekConsumerRequest_Offset{Offset: 1}})
		_, remove := service.DeleteConsumer(api.Ctx, &adminv1.DeleteConsumerRequest{Consumer: "seen"})
		for _, err := range []error{seek, remove} {
			api.Refused(err, codes.FailedPrecondition, "GROUP_IN_USE")
		}
		g.is(g.leave(), nil)
		api.SeekTo("seen", 1)
		g.has("orders", 0, 1, "")
		if _, err := service.DeleteConsumer(api.Ctx, &adminv1.DeleteConsumerRequest{Consumer: "seen"}); err != nil {
			t.Fatal(err)
		}
		g.has("orders", 0, -1, "")
	})

	t.Run("the stream changes", func(t *testing.T) {
		st, g := groupTopic(t, n, "short", 10), dialGroup(t, n, "slow")
		g.is(g.commit("short", 0, 2, ""), nil)
		DeleteBelow(t, n, st.ID, 6)
		g.has("short", 0, 2, "") // the client's auto.offset.reset decides
		g.is(g.commit("short", 0, 8, ""), nil)
		if c := show(t, "slow"); c.Lost != 4 || c.Lag.Records != 2 {
			t.Errorf("after retention, the consumer is %v", c)
		}
		Grow(t, n, "short", 2)
		g.has("short", 1, 0, "") // so it misses nothing there
		api.Delete("short")
		groupTopic(t, n, "short", 1)
		g.has("short", 0, -1, "")
	})

	t.Run("a stream with more subjects and partitions", func(t *testing.T) {
		st, g := groupTopic(t, n, "grows", 3), dialGroup(t, n, "growing")
		g.is(g.commit("grows", 0, 1, ""), nil)
		Grow(t, n, "grows", 2)
		g.has("grows", 1, 0, "")
		subjects := append(slices.Clone(st.Subjects), "more")
		if _, err := Operator(n).UpdateStream(t.Context(), "grows", catalog.StreamUpdate{Subjects: subjects}, false); err != nil {
			t.Fatal(err)
		}
		g.is(g.commit("grows", 0, 2, ""), nil)
		g.is(g.commit("grows", 1, 0, ""), nil)
		if c := show(t, "growing"); !slices.Equal(c.Filters, subjects) {
			t.Errorf("the consumer is %v", c)
		}
	})

	t.Run("a topic that is made anew", func(t *testing.T) {
		groupTopic(t, n, "anew", 5)
		g := dialGroup(t, n, "stays")
		g.lead("anew", "later")
		groupTopic(t, n, "later", 1)
		g.is(g.commit("anew", 0, 5, ""), nil)
		api.Delete("anew")
		groupTopic(t, n, "anew", 10)
		g.is(g.commit("anew", 0, 10, ""), kerr.UnknownMemberID)
		g.has("anew", 0, -1, "")
	})

	t.Run("native clients", func(t *testing.T) {
		g, native := dialGroup(t, n, "shared"), ConnectConsumer(t, n)
		g.is(g.commit("orders", 0, 8, ""), nil)
		narrow := wire.Consume{Stream: orders.ID, Consumer: "shared", Member: "m", Config: Positions("orders.eu")}
		native.Send(narrow.AppendTo(nil, native.Next()))
		native.Refused(wire.CodeConsumerExists) // it would skip the group's other records
		corr := native.Consume(native.StreamOf("orders"), 0, "shared", "m", Positions(orders.Subjects...))
		native.Owns(corr, wire.OwnershipGranted, 8)
		g.is(g.commit("orders", 0, 9, ""), kerr.GroupAuthorizationFailed)
		said(t, "Tidewire's own clients use the consumer shared. Choose another group.id.")
		g.is(g.delete(), kerr.GroupAuthorizationFailed)
		_ = native.Conn.Close()
		Eventually(t, "the native member has gone", func() bool { return !slices.Contains(show(t, "shared").Members, "m") })
		PutConsumer(t, n, orders.ID, "shared", Positions("orders.eu"))
		g.is(g.fetch("orders", 0).ErrorCode, kerr.GroupAuthorizationFailed) // its consumer reads only a part of the stream
		g.is(g.delete(), kerr.GroupIDNotFound)
		g.is(g.commit("orders", 0, 9, ""), kerr.GroupAuthorizationFailed)
		PutConsumer(t, n, orders.ID, "whole", Positions(orders.Subjects...))
		g = dialGroup(t, n, "whole")
		g.is(g.commit("orders", 0, 9, ""), nil)
		if c := show(t, "whole"); c.Lag.Records != 1 {
			t.Errorf("the consumer is %v", c)
		}

		// After a commit beyond the end, a native member begins when the log is that long.
		late := groupTopic(t, n, "late", 1)
		g, native = dialGroup(t, n, "ahead"), ConnectConsumer(t, n)
		g.is(g.commit("late", 0, 3, ""), nil)
		corr = native.Consume(native.StreamOf("late"), 0, "ahead", "m", Positions(late.Subjects...))
		native.Owns(corr, wire.OwnershipGranted, 3)
		Publish(t, n, late, Values("late", 3, "new %d")...)
		if got := native.Reads(corr, 1); got[0].Value != "new 2" {
			t.Errorf("the member reads %+v", got)
		}

		PutConsumer(t, n, orders.ID, "workers", wire.ConsumerConfig{Kind: wire.KindQueue, Filters: []string{"*"}})
		g = dialGroup(t, n, "workers")
		g.is(g.fetch("orders", 0).ErrorCode, kerr.GroupAuthorizationFailed)
		g.is(g.commit("orders", 0, 1, ""), kerr.GroupAuthorizationFailed)
		g.is(g.commit("bills", 0, 1, ""), kerr.GroupAuthorizationFailed) // the queue reaches this stream too
		if g.listed() != "" || len(g.topics()) > 0 {
			t.Error("a queue is a group")
		}
	})

	t.Run("refusals", func(t *testing.T) {
		g := dialGroup(t, n, "")
		found := g.send(&kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: "tx", CoordinatorType: 1})().(*kmsg.FindCoordinatorResponse)
		if g.is(found.ErrorCode, kerr.TransactionalIDAuthorizationFailed); *found.ErrorMessage != "Tidewire has no transactions. Remove transactional.id; idempotent producers work." {
			t.Error(*found.ErrorMessage)
		}
		g.is(g.beginJoin("orders")().ErrorCode, kerr.InvalidGroupID)
		g.is(g.heartbeat(), kerr.InvalidGroupID)
		said(t, "A member needs a group. Set group.id.")
		g.group = "picky"
		req := g.joinRequest("orders")
		req.SessionTimeoutMillis = 10
		g.is(g.send(req)().(*kmsg.JoinGroupResponse).ErrorCode, kerr.InvalidSessionTimeout)
		said(t, "session.timeout.ms is 10. It must be from 1000 to 1800000.")
		g.lead("orders")
		req = dialGroup(t, n, "picky").joinRequest("orders")
		req.Protocols[0].Name = "sticky"
		g.is(g.send(req)().(*kmsg.JoinGroupResponse).ErrorCode, kerr.InconsistentGroupProtocol)
		g.is(g.heartbeat(), nil)
	})
}

func TestRightsToGroups(t *testing.T) {
	t.Parallel()
	ca, audit := NewCA(t), filepath.Join(t.TempDir(), "audit")
	n := StartSecure(t, ca, withDoor, func(c *env.Config) { c.AuditLog = audit })
	orders := CreateOn(t, n, catalog.StreamSpec{Name: "orders", Subjects: []string{"orders"}})
	CreateOn(t, n, catalog.StreamSpec{Name: "secret", Subjects: []string{"secret"}})
	AddRules(t, n, Allow("shop", auth.RightRead, "orders"), Allow("shop", auth.RightPublish, "secret"), Allow("bank", auth.RightRead, "secret"))
	bankReadsOrders := AddRules(t, n, Allow("bank", auth.RightRead, "orders"))
	certs := map[string]string{"shop": ca.Client("shop"), "bank": ca.Client("bank")}
	as := func(who, group string) *groupClient { return dialGroup(t, n, group, certs[who]) }

	// A stranger cannot see or disturb a group.
	bank, shop := as("bank", "books"), as("shop", "books")
	bank.instance = new("pod-1")
	bank.lead("secret")
	bank.is(bank.commit("secret", 0, 5, ""), nil)
	if shop.listed() != "" || shop.describe().State != "Dead" || len(shop.topics()) > 0 || bank.listed() != "Stable" {
		t.Error("the wrong client sees the group")
	}
	shop.is(shop.fetch("secret", 0).ErrorCode, kerr.TopicAuthorizationFailed)
	shop.is(shop.delete(), kerr.GroupIDNotFound)
	shop.is(shop.deleteOffset("secret"), kerr.GroupIDNotFound)
	shop.instance = bank.instance
	shop.is(shop.leave(), kerr.UnknownMemberID)
	shop.lead("orders") // a group of its own
	shop.is(shop.leave(), nil)
	bank.is(bank.heartbeat(), nil)
	bank.is(bank.leave(), nil)
	shop.instance = nil
	shop.is(shop.commit("secret", 0, 9, ""), kerr.TopicAuthorizationFailed)
	shop.is(shop.delete(), kerr.GroupIDNotFound)
	shop.is(shop.beginJoin("secret")().ErrorCode, kerr.GroupAuthorizationFailed)
	unknown := shop.joinRequest()
	unknown.ProtocolType = "connect" // it needs a permission for the name of the group
	shop.is(shop.send(unknown)().(*kmsg.JoinGroupResponse).ErrorCode, kerr.GroupAuthorizationFailed)
	if bank.has("secret", 0, 5, ""); shop.listed() != "" {
		t.Error("the wrong client sees the offsets")
	}

	// A client cannot bring a topic that a member may not read. A member goes if it loses a permission.
	bank, shop = as("bank", "mixed"), as("shop", "mixed")
	shop.lead("orders")
	bank.is(bank.beginJoin("orders", "secret")().ErrorCode, kerr.GroupAuthorizationFailed)
	shop.is(shop.heartbeat(), nil)
	shop.is(shop.leave(), nil)
	bank.lead("orders", "secret")
	RemoveRules(t, n, bankReadsOrders)
	bank.is(bank.heartbeat(), kerr.GroupAuthorizationFailed)

	// The consumer that exists counts, also if it reads more than this stream.
	PutConsumer(t, n, orders.ID, "wide", Positions("*"))
	shop, bank = as("shop", "wide"), as("bank", "wide")
	shop.is(shop.commit("orders", 0, 1, ""), kerr.TopicAuthorizationFailed)
	shop.is(shop.fetch("orders", 0).ErrorCode, kerr.TopicAuthorizationFailed)
	bank.is(bank.commit("secret", 0, 1, ""), kerr.TopicAuthorizationFailed)

	// The bank has one consumer, which is its quota.
	if err := n.Catalog.SetQuota(t.Context(), auth.Quota{Who: "bank", Limits: auth.Amounts{auth.Consumers: 1}}); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "the quota applies", func() bool { return len(n.Usage.Meter("bank").Tabs()) > 0 })
	second := as("bank", "second")
	second.is(second.commit("secret", 0, 1, ""), kerr.PolicyViolation)
	bank = as("bank", "books")
	bank.is(bank.commit("secret", 0, 6, ""), nil)
	bank.is(bank.delete(), nil)
	second.is(second.commit("secret", 0, 1, ""), nil)
	Eventually(t, "the audit log has the deletion", func() bool {
		lines, _ := os.ReadFile(audit)
		return strings.Contains(string(lines), `removes consumer \"books\" from partitions [0]`)
	})
}

func TestLargestGroupSyncsOnASmallNode(t *testing.T) {
	t.Parallel()
	n := loneNode(t, func(c *env.Config) { c.MemoryLimit = 768 << 20 })
	groupTopic(t, n, "orders", 1)
	other := kmsg.SyncGroupRequestGroupAssignment{MemberID: strings.Repeat("m", 90), MemberAssignment: make([]byte, 100)}
	other.UnknownTags.Set(7, []byte("tag"))
	g, c := dialGroup(t, n, "large"), dialRaw(t, n)
	g.is(g.beginJoin("orders")().ErrorCode, nil)
	req := &kmsg.SyncGroupRequest{Group: g.group, MemberID: g.member, Generation: g.generation}
	req.GroupAssignment = append(slices.Repeat([]kmsg.SyncGroupRequestGroupAssignment{other}, 4095),
		kmsg.SyncGroupRequestGroupAssignment{MemberID: g.member, MemberAssignment: []byte("mine")})
	for _, req.Version = range []int16{5, 4, 3, 0} {
		if got := askRaw[*kmsg.SyncGroupResponse](c, req); string(got.MemberAssignment) != "mine" {
			t.Errorf("version %d: %+v", req.Version, got)
		}
	}
	req.GroupAssignment = append(req.GroupAssignment, other)
	c.send(req)
	c.ended()
}
