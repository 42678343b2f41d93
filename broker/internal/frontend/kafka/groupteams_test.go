//go:build sim || faults

package kafka_test

import (
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/backup/saved"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/importnames"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestGroupsOfTeams(t *testing.T) {
	t.Parallel()
	ca, audit := NewCA(t), filepath.Join(t.TempDir(), "audit")
	n := StartSecure(t, ca, withDoor, func(c *env.Config) { c.AuditLog = audit })
	for _, name := range []string{"pay.in", "pay.out", "web.in", "shared"} {
		CreateOn(t, n, catalog.StreamSpec{Name: name, Subjects: []string{name}})
	}
	certs := make(map[string]string)
	for _, who := range []string{"pay", "pay2", "pay3", "web", "web2"} {
		certs[who] = ca.Client(who)
		AddRules(t, n, Allow(Role(who), auth.RightRead, who[:3]+".>"), Allow(Role(who), auth.RightRead, "shared"))
	}
	as := func(t *testing.T, who string) *groupClient { return dialGroup(t, n, path.Base(t.Name()), certs[who]) }
	audited := func(t *testing.T, text string) {
		t.Helper()
		Eventually(t, "the audit log has "+text, func() bool {
			lines, _ := os.ReadFile(audit)
			return strings.Contains(string(lines), text)
		})
	}

	t.Run("one-name", func(t *testing.T) {
		pay, web, idle := as(t, "pay"), as(t, "web"), as(t, "web2")
		idle.lead()
		web.lead("web.in")
		pay.is(pay.commit("pay.in", 0, 1, ""), nil)
		pay.lead("pay.in", "shared")
		web.is(web.commit("shared", 0, 9, ""), kerr.GroupAuthorizationFailed)
		for _, g := range []*groupClient{pay, web, idle} {
			g.is(g.heartbeat(), nil)
		}
		if about := pay.describe(); len(about.Members) != 1 || about.Members[0].MemberID != pay.member {
			t.Errorf("a team sees %+v", about)
		}
		web.member = pay.member
		web.is(web.leave(), kerr.GroupAuthorizationFailed)
		pay.is(pay.heartbeat(), nil)
		audited(t, "has other members for a topic")
	})

	t.Run("shared-topic", func(t *testing.T) {
		pay, web := as(t, "pay"), as(t, "web")
		pay.lead("pay.in", "shared")
		pay.is(pay.commit("pay.in", 0, 1, ""), nil)
		pay.is(pay.commit("shared", 0, 2, ""), nil)
		pay.is(pay.leave(), nil)
		for _, code := range []int16{web.beginJoin("shared")().ErrorCode, web.commit("shared", 0, 9, ""), web.delete(), web.deleteOffset("shared")} {
			web.is(code, kerr.GroupAuthorizationFailed)
		}
		shared, stranger := n.Catalog.State().Stream("shared"), n.Engine.As(auth.Identity{Name: "web"})
		_, err := consume.Of(ReplicaOn(t, n, shared)).Prepare(&wire.Consume{Consumer: web.group, Config: Positions("shared")}, stranger.Applicant())
		if !errors.Is(err, auth.ErrDenied) {
			t.Errorf("a native join gets %v", err)
		}
		dir, err := creds.Open(certs["web"], creds.Client)
		if err != nil {
			t.Fatal(err)
		}
		api := adminv1.NewConsumerServiceClient((&Matrix{T: t, Node: n, Certs: map[Role]*creds.Dir{"web": dir}}).Grpc("web"))
		if _, err := api.DeleteConsumer(t.Context(), &adminv1.DeleteConsumerRequest{Consumer: web.group}); status.Code(err) != codes.PermissionDenied {
			t.Errorf("consumer rm gets %v", err)
		}
		pay = as(t, "pay2")
		pay.has("shared", 0, 2, "")
		pay.is(pay.delete(), nil)
		Eventually(t, "the name is free", func() bool { return web.commit("shared", 0, 9, "") == 0 })
	})

	// own leaves an empty group that pay owns.
	own := func(t *testing.T, topics ...string) {
		pay := as(t, "pay")
		pay.lead(topics...)
		for _, topic := range topics {
			pay.is(pay.commit(topic, 0, 0, ""), nil)
		}
		pay.is(pay.leave(), nil)
	}

	t.Run("commit-in-a-private-topic", func(t *testing.T) {
		own(t, "shared")
		web := as(t, "web")
		web.lead("shared")
		web.is(web.commit("web.in", 0, 1, ""), nil)
		web.is(web.leave(), nil)
		as(t, "pay2").lead("shared")
	})

	t.Run("pay:restored", func(t *testing.T) {
		own(t, "pay.in", "shared")
		target := StartSecure(t, ca)
		for to, from := range map[string]string{"pay.in": "pay.in", "shared": "shared", "copy": "shared"} {
			restoreConsumers(t, n, from, target, to)
		}
		dir := target.Config().DataDir
		StopNode(t, target)
		target = StartSecure(t, ca, withDoor, func(c *env.Config) { c.DataDir = dir }) // Kafka is enabled after the restore
		for _, who := range []string{"pay", "pay2", "web"} {
			AddRules(t, target, Allow(Role(who), auth.RightRead, who[:3]+".>"), Allow(Role(who), auth.RightRead, "shared"))
		}
		web := dialGroup(t, target, "pay:restored", certs["web"])
		web.is(web.beginJoin("shared")().ErrorCode, kerr.GroupAuthorizationFailed)
		if listed, err := target.Engine.As(auth.Identity{Name: "pay"}).Groups().List(t.Context()); listed[web.group].State == "" {
			t.Errorf("the groups are %v, %v", listed, err)
		}

		// The protection also holds while the owner reads with a native client.
		native, err := client.Connect(t.Context(), target.Address, client.WithCertificates(certs["pay"]))
		if err != nil {
			t.Fatal(err)
		}
		defer native.Close()
		if _, err := native.Consumer(t.Context(), importnames.GroupName(web.group), "pay.in"); err != nil {
			t.Fatal(err)
		}
		web.is(web.commit("shared", 0, 9, ""), kerr.GroupAuthorizationFailed)
		dialGroup(t, target, web.group, certs["pay2"]).lead("pay.in", "shared")
	})

	t.Run("no-owner", func(t *testing.T) {
		pay, web := as(t, "pay"), as(t, "web")
		pay.is(pay.commit("pay.in", 0, 1, ""), nil)
		pay.is(pay.commit("shared", 0, 1, ""), nil)
		web.lead("shared", "web.in")
		web.is(web.commit("web.in", 0, 1, ""), nil)
		web.is(web.commit("shared", 0, 1, ""), nil)
		web.is(web.leave(), nil)
		pay.lead("pay.in", "shared")
	})

	t.Run("owner-restarts", func(t *testing.T) {
		pay, web := as(t, "pay"), as(t, "web")
		pay.lead("shared")
		pay.is(pay.commit("shared", 0, 2, ""), nil)
		pay.is(pay.leave(), nil)
		web.is(web.beginJoin("shared", "web.in")().ErrorCode, kerr.GroupAuthorizationFailed)
		as(t, "pay2").lead("shared", "pay.in")
	})

	t.Run("groups-merge", func(t *testing.T) {
		in, out, both := as(t, "pay"), as(t, "pay2"), as(t, "pay3")
		in.lead("pay.in")
		out.lead("pay.out")
		out.lead("pay.out") // its second generation
		first := both.beginJoin("pay.in", "pay.out")
		Eventually(t, "the third member waits", func() bool { return in.heartbeat() == kerr.RebalanceInProgress.Code })
		out.is(out.commit("pay.out", 0, 1, ""), nil)
		out.is(out.heartbeat(), kerr.RebalanceInProgress)
		second := out.beginJoin("pay.out")
		if led := in.beginJoin("pay.in")(); len(led.Members) != 3 || first().Generation != led.Generation || second().Generation != led.Generation {
			t.Errorf("the leader gets %+v", led)
		}
	})

	t.Run("pay.connect", func(t *testing.T) {
		CreateOn(t, n, catalog.StreamSpec{Name: "pay.connect", Subjects: []string{"web.other"}})
		for who, want := range map[string]error{"pay": kerr.MemberIDRequired, "web": kerr.GroupAuthorizationFailed} {
			g := as(t, who)
			req := g.joinRequest()
			req.ProtocolType = "connect"
			g.is(g.send(req)().(*kmsg.JoinGroupResponse).ErrorCode, want)
		}
	})

	t.Run("quota", func(t *testing.T) {
		certs["few"] = ca.Client("few")
		AddRules(t, n, Allow("few", auth.RightRead, "shared"))
		if err := n.Catalog.SetQuota(t.Context(), auth.Quota{Who: "few", Limits: auth.Amounts{auth.Subscriptions: 1}}); err != nil {
			t.Fatal(err)
		}
		first, second, operator := as(t, "few"), as(t, "few"), as(t, "pay")
		first.instance, operator.instance = new("pod-1"), new("pod-1")
		first.lead("shared")
		second.is(second.beginJoin("shared")().ErrorCode, kerr.CoordinatorNotAvailable)
		first.is(first.heartbeat(), nil)
		first.lead("shared")
		operator.is(operator.leave(), nil)
		audited(t, `removes member \"pod-1\" from consumer \"quota\"`)
		as(t, "few").lead("shared")
	})
}

// restoreConsumers copies the consumers of a stream to a new one, as a backup and a restore do.
func restoreConsumers(t *testing.T, source *node.Node, from string, target *node.Node, to string) {
	t.Helper()
	admin := auth.Identity{Name: "admin"}
	page, err := source.Engine.As(admin).SavePartition(t.Context(), source.Catalog.State().Stream(from).ID, 0, "")
	st := CreateOn(t, target, catalog.StreamSpec{Name: to, Subjects: []string{to}, Restoring: true})
	for i := 0; i < len(page.Consumers) && err == nil; i++ {
		var one *saved.Consumer
		if one, err = saved.Decode(page.Consumers[i]); err == nil && from != to {
			err = one.Rename(saved.Renaming{From: from, To: to, Subjects: []string{from}})
		}
		if err == nil {
			_, err = target.Engine.As(admin).RestoreConsumer(t.Context(), st.ID, 0, one.Encode())
		}
	}
	if err == nil {
		_, err = target.Engine.As(admin).UpdateStream(t.Context(), to, catalog.StreamUpdate{Restored: true}, false)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// The first commit of a team does not wait for a stream without a leader, also if a consumer there holds the name.
func TestNewGroupBesideSilentStream(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	nodes := StartSecureCluster(t, ca, 3, withDoor, func(c *env.Config) { c.KafkaGroupExpiry = 10 * time.Second }) // for frequent sweeps
	n := coordinatorOf(t, nodes)
	down := without(nodes, n)[0]
	CreateOn(t, n, catalog.StreamSpec{Name: "pay", Subjects: []string{"pay"}, Replicas: 3})
	var lone *catalog.Stream
	for i := 0; lone == nil || lone.Partitions[0].Nodes[0] != down.Identity.Node; i++ {
		lone = CreateOn(t, n, catalog.StreamSpec{Name: fmt.Sprint("lone", i), Replicas: 1})
	}
	LeaderOf(t, nodes, lone)
	PutConsumer(t, down, lone.ID, "audit", Positions(">"))
	AddRules(t, n, Allow("pay", auth.RightRead, "pay"))
	cert := ca.Client("pay")
	commit := func(group string) int16 {
		return dialGroup(t, coordinatorOf(t, nodes), group, cert).commit("pay", 0, 0, "")
	}
	Eventually(t, "the first group commits", func() bool { return commit("first") == 0 })
	StopNode(t, down)
	nodes = without(nodes, down)
	Eventually(t, "a new group commits", func() bool { return commit("second") == 0 })
	Eventually(t, "the name is refused", func() bool { return commit("audit") == kerr.TopicAuthorizationFailed.Code })
}
