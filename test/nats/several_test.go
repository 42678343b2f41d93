package accept

import (
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// directly returns the answers to a direct get: for a message its sequence, data, pending messages and the sequence before it.
func (m *made) directly(request string) string {
	m.t.Helper()
	answers, err := m.nc.SubscribeSync(nats.NewInbox())
	must(m.t, err)
	defer answers.Unsubscribe()
	must(m.t, m.nc.PublishRequest("$JS.API.DIRECT.GET."+m.name, answers.Subject, []byte(strings.ReplaceAll(request, "~", m.prefix))))
	var all []string
	for {
		msg, err := answers.NextMsg(patience)
		must(m.t, err)
		h := msg.Header.Get
		if status := h("Status"); status != "" {
			return strings.TrimSpace(strings.Join(append(all, status, h("Nats-Num-Pending"), h("Nats-Last-Sequence"), h("Nats-UpTo-Sequence")), " "))
		}
		all = append(all, fmt.Sprintf("%s:%.3s/%s/%s", h("Nats-Sequence"), msg.Data, h("Nats-Num-Pending"), h("Nats-Last-Sequence")))
	}
}

func TestPublishDirectGetOfSeveral(t *testing.T) {
	s := stream(t, func(c *jetstream.StreamConfig) { c.AllowDirect = true })
	for _, subject := range []string{"a", "b", "a", "c", "b", "a"} {
		s.publish(subject, subject)
	}
	must(t, s.DeleteMsg(s.ctx, 4))
	for request, want := range map[string]string{
		`{"seq":3,"batch":2}`:                             "3:a/2/0 5:b/1/3 204 1 5",
		`{"seq":4,"batch":9}`:                             "5:b/1/0 6:a/0/5 204 0 6",
		`{"seq":7,"batch":1}`:                             "404",
		`{"next_by_subj":"~b","batch":9}`:                 "2:b/1/0 5:b/0/2 204 0 5",
		`{"seq":1,"batch":9,"max_bytes":1}`:               "1:a/4/0 204 4 1",
		`{"start_time":"2001-01-01T00:00:00Z","batch":1}`: "1:a/4/0 204 4 1",
		`{"multi_last":["~>"]}`:                           "5:b/1/0 6:a/0/5 204 0 6 6",
		`{"multi_last":["~a","~b"],"up_to_seq":4}`:        "2:b/1/0 3:a/0/2 204 0 3 4",
		`{"multi_last":["~>"],"batch":1}`:                 "5:b/1/0 204 1 5 6",
		`{"multi_last":["~>"],"seq":6}`:                   "6:a/0/0 204 0 6 6",
		`{"multi_last":["~c"]}`:                           "404",
		`{"last_by_subj":"~a","batch":2}`:                 "408",
		`{"multi_last":["~a"],"next_by_subj":"~a"}`:       "408",
		`{"batch":2}`:                                     "408",

		`{"multi_last":["~>"],"up_to_time":"2001-01-01T00:00:00Z"}`: "404",
	} {
		if got := s.directly(request); got != want {
			t.Errorf("%s gets %q, want %q", request, got, want)
		}
	}
}

func TestCLISubscribesDirectly(t *testing.T) {
	s := stream(t, func(c *jetstream.StreamConfig) { c.AllowDirect = true })
	s.publish("a", "one")
	s.publish("b", "two")
	says(t, "sub --stream "+s.name+" --direct --all --count 2", "one", "two")
	says(t, "sub "+s.prefix+"b --stream "+s.name+" --direct --last-per-subject --count 1", "two")
}

func TestCLIBackupSaysWhatToUse(t *testing.T) {
	s := stream(t)
	s.publish("a", "one")
	out, err := command(t, "stream", "backup", s.name, t.TempDir()+"/backup").CombinedOutput()
	if ours := s.nc.ConnectedServerName(); strings.HasPrefix(ours, "tidewire") != (err != nil && strings.Contains(string(out), "use `tidewire backup`")) {
		t.Errorf("the backup from %s ends with %v:\n%s", ours, err, out)
	}
}
