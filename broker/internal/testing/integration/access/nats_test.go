package access_test

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
)

// No request gives a client a message, or a part of one, that a rule denies it.
func TestNATSGetsObeyDenyRules(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	n := StartSecure(t, ca, ServeNATS)
	deny := Allow("app", auth.RightRead, "cfg.password")
	deny.Effect = auth.Deny
	AddRules(t, n, Allow("app", auth.RightRead, "cfg.>"), Allow("app", auth.RightPublish, "cfg.color"), deny)
	as := func(who string) *NatsClient {
		c := ConnectNATS(t, n, "", NatsTLS(t, ca.Client(who)))
		c.Expect("PONG")
		return c
	}
	send := func(c *NatsClient, subject, header, body string) string {
		head := "NATS/1.0\r\n" + header + "\r\n\r\n"
		c.Say(fmt.Sprintf("HPUB %s %s %d %d\r\n%s%s\r\n", subject, c.Inbox, len(head), len(head)+len(body), head, body))
		_, text := c.Message()
		for several := strings.Contains(text, "Nats-Num-Pending"); several && !strings.Contains(text, "NATS/1.0 "); { // until its status
			_, more := c.Message()
			text += more
		}
		return text
	}
	root, app := as("admin"), as("app")
	root.Ask("$JS.API.STREAM.CREATE.cfg", `{"name":"cfg","subjects":["cfg.>"],"max_msgs_per_subject":1,"allow_direct":true}`, new(NatsInfo))
	send(root, "cfg.color", "A: b", "blue")
	send(root, "cfg.password", "Nats-Msg-Id: swordfish", "swordfish")

	if got := send(app, "$JS.API.DIRECT.GET.cfg", "A: b", `{"last_by_subj":"cfg.color"}`); !strings.HasSuffix(got, "blue") {
		t.Errorf("the client may read the color, and gets %q", got)
	}
	if got := send(app, "$JS.API.DIRECT.GET.cfg", "A: b", `{"multi_last":["cfg.color"]}`); !strings.Contains(got, "blue") {
		t.Errorf("the client may read the color, and gets %q", got)
	}
	for _, function := range []string{"DIRECT.GET", "STREAM.MSG.GET"} {
		for _, request := range []string{
			`{"last_by_subj":"cfg.password"}`, `{"last_by_subj":"cfg.*"}`, `{"last_by_subj":">"}`, `{"seq":2}`, `{"seq":2,"next_by_subj":"cfg.>"}`,
			`{"last_by_subj":"cfg.password","next_by_subj":"x"}`, `{"last_by_subj":"cfg.password","next_by_subj":".x"}`,
			`{"last_by_subj":"cfg.color","seq":2}`, `{"multi_last":["cfg.password"]}`, `{"multi_last":["cfg.color"],"seq":2}`,
			`{"seq":1,"next_by_subj":"cfg.color","batch":2}`, `{"seq":1,"batch":2}`, `{"multi_last":["cfg.color","cfg.*"]}`,
		} {
			got := send(app, "$JS.API."+function+".cfg", "A: b", request)
			if strings.Contains(got, "swordfish") || strings.Contains(got, base64.StdEncoding.EncodeToString([]byte("swordfish"))) {
				t.Errorf("%s %s gives %q", function, request, got)
			}
		}
	}
	for c, learns := range map[*NatsClient]bool{app: false, root: true} {
		got := send(c, "cfg.color", "Nats-Expected-Last-Msg-Id: guess", "red")
		if !strings.Contains(got, "10070") || strings.Contains(got, "swordfish") != learns {
			t.Errorf("the refusal is %s; it should have the id of the last message: %v", got, learns)
		}
	}
}
