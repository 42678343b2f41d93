package nats_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
)

// heardSoFar returns the lines that the server sends before the answer to a PING.
func heardSoFar(c *NatsClient) (lines string) {
	c.T.Helper()
	c.Say("PING\r\n")
	for line := c.Line(); line != "PONG"; line = c.Line() {
		lines += line + "\n"
	}
	return lines
}

// heardUntil returns the lines that the server sends before the one that has a text.
func heardUntil(c *NatsClient, text string) (lines string) {
	c.T.Helper()
	for line := c.Line(); !strings.Contains(line, text); line = c.Line() {
		lines += line + "\n"
	}
	return lines
}

// No client gets a record, or acts, by the rights of another one, whichever nodes have the two clients and the stream.
func TestNATSRightsOfOthers(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	nodes := StartSecureCluster(t, ca, 3, ServeNATS)
	denied := Allow("app", auth.RightRead, "cfg.password")
	denied.Effect = auth.Deny
	deniedToo := Allow("app", auth.RightRead, "cfg2")
	deniedToo.Effect = auth.Deny
	AddRules(t, nodes[0], Allow("app", auth.RightRead, ">"), denied, deniedToo, Allow("app", auth.RightPublish, "svc.>"), Allow("other", auth.RightRead, "other"),
		Allow("async", auth.RightRead, "other"), Allow("async", auth.RightPublish, "open"))
	for _, n := range nodes {
		Eventually(t, "the nodes have routes, and the rules", func() bool { return n.NATS.Routes() == 2 && len(n.Guard.Rules().Rules) == 8 })
	}
	certs := map[string]string{"admin": ca.Client("admin"), "app": ca.Client("app"), "other": ca.Client("other"), "async": ca.Client("async")}
	as := func(t *testing.T, n *node.Node, who string, filters ...string) *NatsClient {
		c := ConnectNATS(t, n, "", NatsTLS(t, certs[who]))
		c.Expect("PONG")
		for i, filter := range filters {
			c.Say(fmt.Sprintf("SUB %s %d\r\n", filter, i+2))
		}
		if lines := heardSoFar(c); lines != "" {
			t.Fatal(lines)
		}
		return c
	}
	admin := as(t, nodes[0], "admin")
	admin.Ask("$JS.API.STREAM.CREATE.cfg", `{"name":"cfg","subjects":["cfg.>"],"num_replicas":1,"allow_direct":true}`, new(NatsInfo))
	admin.Ask("$JS.API.STREAM.CREATE.open", `{"name":"open","num_replicas":1}`, new(NatsInfo))
	admin.Ask("cfg.password", "swordfish", new(NatsInfo))

	for i, n := range nodes {
		t.Run(fmt.Sprint("replies through node ", i+1), func(t *testing.T) {
			service, app := as(t, nodes[(i+1)%3], "admin", "svc.a"), as(t, n, "app")
			for _, reply := range []string{"$JS.API.STREAM.DELETE.cfg", "$JS.ACK.cfg.c.1.1.1.1.0", "$JS.EVENT.forged", "cfg.password", "restart.all"} {
				app.Say("PUB svc.a " + reply + " 0\r\n\r\n")
				app.Violation("Publish")
			}
			for _, reply := range []string{app.Inbox, "_INBOX_app.1", "svc.answer"} {
				app.Say("PUB svc.a " + reply + " 0\r\n\r\n")
				if got, _ := service.Message(); got != reply {
					t.Fatalf("the service shall answer to %s, want %s", got, reply)
				}
			}
		})
		t.Run(fmt.Sprint("a short inbox at node ", i+1), func(t *testing.T) {
			const inbox = "_INBOX.bv3SeK."
			other, app := as(t, n, "async", inbox+"*", "other"), as(t, n, "app", inbox+"*")
			as(t, nodes[(i+1)%3], "admin").Say("PUB " + inbox + "1 0\r\n\r\nPUB other 0\r\n\r\n")
			if got := app.Line(); got != "MSG "+inbox+"1 2 0" {
				t.Errorf("a client with the right gets %s", got)
			}
			if got := heardUntil(other, "MSG other") + heardSoFar(other); strings.Contains(got, inbox) {
				t.Errorf("a client without the right gets %s", got)
			}
			other.Say("PUB open " + inbox + "2 0\r\n\r\n")
			if _, ack := other.Message(); !strings.Contains(ack, `"stream":"open"`) {
				t.Errorf("the publisher gets %s", ack)
			}
			other.Say("PUB $JS.API.CONSUMER.INFO.open.none " + inbox + "3 0\r\n\r\n") // the leader answers
			if _, answer := other.Message(); !strings.Contains(answer, "consumer_info_response") {
				t.Errorf("a request gets %s", answer)
			}
		})
		for j, at := range nodes {
			t.Run(fmt.Sprintf("answers through node %d, watched through %d", i+1, j+1), func(t *testing.T) {
				app, admin := as(t, at, "app", "_INBOX.>", "$JS.API.>", "end"), as(t, n, "admin")
				admin.Say("PUB $JS.API.DIRECT.GET.cfg.cfg.password " + admin.Inbox + " 0\r\n\r\n")
				if _, text := admin.Message(); !strings.HasSuffix(text, "swordfish") {
					t.Fatalf("the administrator gets %q", text)
				}
				admin.Ask("$JS.API.STREAM.MSG.GET.cfg", `{"last_by_subj":"cfg.password"}`, new(NatsInfo))
				admin.Ask("$JS.API.STREAM.INFO.cfg", `{"subjects_filter":">"}`, new(NatsInfo))
				name := fmt.Sprint("pull", 3*i+j)
				admin.Ask("$JS.API.CONSUMER.CREATE.cfg."+name, `{"config":{"ack_policy":"none"}}`, new(NatsInfo))
				admin.Say("PUB $JS.API.CONSUMER.MSG.NEXT.cfg." + name + " " + admin.Inbox + " 0\r\n\r\n")
				admin.Message()
				admin.Ask("$JS.API.STREAM.INFO.open", "", new(NatsInfo))
				admin.Say("PUB end 0\r\n\r\n")
				var got []string
				for line := range strings.Lines(heardUntil(app, "MSG end")) {
					if !strings.HasPrefix(line, "-ERR") && line != "\n" {
						got = append(got, line)
					}
				}
				if len(got) != 1 || got[0] != "MSG $JS.API.STREAM.INFO.open 3 0\n" {
					t.Errorf("a client that may not read the record sees %q", got)
				}
			})
		}
		t.Run(fmt.Sprint("a push consumer for a subscriber of node ", i+1), func(t *testing.T) {
			to := fmt.Sprint("svc.pushed", i)
			app, admin := as(t, n, "app", to), as(t, n, "admin")
			admin.Ask("$JS.API.CONSUMER.CREATE.cfg", `{"config":{"ack_policy":"none","deliver_subject":"`+to+`"}}`, new(NatsInfo))
			if line := app.Line(); !strings.HasPrefix(line, "-ERR 'Permissions Violation") || strings.Contains(line, "password") {
				t.Fatalf("the subscriber is told %q", line)
			}
			admin.Say("SUB " + to + " 2\r\n")
			if _, text := admin.Message(); text != "swordfish" {
				t.Fatalf("the consumer delivers %q", text)
			}
			admin.Say("PUB " + to + " 7\r\nrequest\r\n")
			if _, text := app.Message(); text != "request" {
				t.Errorf("the subscriber gets %q", text)
			}
		})
	}

	t.Run("requests about a stream whose name only NATS allows", func(t *testing.T) {
		admin.Ask("$JS.API.STREAM.CREATE.a:b", `{"name":"a:b","subjects":["cfg2"]}`, new(NatsInfo))
		app, admin := as(t, nodes[0], "app", "$JS.API.>", "end"), as(t, nodes[0], "admin")
		admin.Ask("$JS.API.STREAM.MSG.GET.a:b", `{"last_by_subj":"cfg2"}`, new(NatsInfo))
		admin.Say("PUB end 0\r\n\r\n")
		if got := heardUntil(app, "MSG end"); strings.Contains(got, "a:b") {
			t.Errorf("a client that may not read the stream sees %q", got)
		}
		admin.Ask("$JS.API.STREAM.DELETE.a:b", "", new(NatsInfo))
	})

	t.Run("jsz", func(t *testing.T) {
		admin.Ask("$JS.API.CONSUMER.DURABLE.CREATE.cfg.c", `{"config":{"durable_name":"c","ack_policy":"explicit"}}`, new(NatsInfo))
		for who, want := range map[string]string{"admin": "cfg+c open", "app": "cfg open", "other": ""} {
			dir, err := creds.Open(certs[who], creds.Client)
			if err != nil {
				t.Fatal(err)
			}
			config := dir.ClientConfig("127.0.0.1", "http/1.1")
			var got []string
			for _, s := range jsz(t, &http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}, "https", nodes[1]) {
				for _, c := range s.Consumers {
					if c.Name == "c" {
						s.Name += "+c"
					}
				}
				got = append(got, s.Name)
			}
			if strings.Join(got, " ") != want {
				t.Errorf("%s sees %q, want %q", who, got, want)
			}
		}
	})
}

// scaledStream is what KEDA reads of a stream.
type scaledStream struct {
	Name  string
	State struct {
		Last int `json:"last_seq"`
	}
	Consumers []struct {
		Name       string
		Pending    int `json:"num_pending"`
		AckPending int `json:"num_ack_pending"`
	} `json:"consumer_detail"`
}

// jsz asks for the streams as KEDA does.
func jsz(t *testing.T, c *http.Client, scheme string, n *node.Node) []scaledStream {
	t.Helper()
	resp, err := c.Get(scheme + "://" + n.Addr().String() + "/jsz?acc=%24G&config=true&consumers=true")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	var page struct {
		Accounts []struct {
			Name    string
			Streams []scaledStream `json:"stream_detail"`
		} `json:"account_details"`
		Cluster struct {
			Size int `json:"cluster_size"` // above 1, KEDA would ask other nodes
		} `json:"meta_cluster"`
	}
	b, _ := io.ReadAll(resp.Body)
	if err := json.Unmarshal(b, &page); err != nil || len(page.Accounts) != 1 || page.Accounts[0].Name != "$G" || page.Cluster.Size > 1 {
		t.Fatalf("/jsz has %s (%v)", b, err)
	}
	return page.Accounts[0].Streams
}
