//go:build sim || faults

package manage_test

import (
	"encoding/json"
	"net/http"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/node/manage"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// One node answers with the counters and forecasts of all.
func TestConsolePulses(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 2)
	b := Browse(t, nodes[0])
	got := ""
	defer func() { t.Log(got) }()
	Eventually(t, "the pulses of both nodes", func() bool {
		b.Do(http.MethodPost, "/console/api/Produce", publishOne) // each time, as a new leader does not count the records of the last one
		nodes[1].Manager.LastForecast().Store(&adminv1.Forecast{Stored: &adminv1.RateForecast{Mean: []float64{1}},
			Disk: &adminv1.DiskForecast{Stream: "orders", FullTime: manage.After(time.Now(), time.Hour)}})
		var pulses []struct {
			Node     uint64
			Values   map[string]float64
			Streams  map[string]struct{ Published float64 }
			Forecast struct {
				Node string
				Disk struct{ Stream, FullTime string }
			}
		}
		got = b.Call("Pulses", "{}", http.StatusOK)
		if err := json.Unmarshal([]byte(got), &pulses); err != nil {
			t.Fatal(err)
		}
		if len(pulses) < 2 || pulses[1].Forecast.Disk.Stream == "" { // the other node was slow, or has made a forecast of its own
			return false
		}
		first, second := pulses[0], pulses[1]
		if first.Node != 1 || second.Node != 2 || second.Forecast.Node != "2" || second.Forecast.Disk.FullTime == "" {
			t.Fatal(got)
		}
		for _, name := range []string{"published", "publishedBytes", "ackCount", "ackSum", "fsyncCount", "connections"} {
			if first.Values[name]+second.Values[name] == 0 {
				return false // a node counts some after its answer
			}
		}
		return first.Streams["orders"].Published+second.Streams["orders"].Published > 0
	})
}

// One node answers with the past of all, also for a stream that only the other node holds.
func TestConsoleHistory(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 2)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "orders", Replicas: 1})
	leader := LeaderOf(t, nodes, st)
	b := Browse(t, nodes[2-leader.Identity.Node])
	Eventually(t, "the leader has a consumer", func() bool {
		config := Positions("orders.>")
		return consume.Of(ReplicaOn(t, leader, st)).Command(func(c *consumers.Commands) { c.Configure("mail", 0, &config) }) == nil
	})
	newest := func(call, request string) (point struct {
		Value  float64
		Pulses []struct{ Node uint64 }
	}) {
		var all []json.RawMessage
		if _, body, _ := b.Do(http.MethodPost, "/console/api/"+call, request); json.Unmarshal([]byte(body), &all) == nil && len(all) > 0 {
			if err := json.Unmarshal(all[len(all)-1], &point); err != nil {
				t.Fatal(err)
			}
		}
		return point
	}
	Eventually(t, "the past of both nodes, the stream and the consumer", func() bool { // a node may be too slow for one call
		b.Do(http.MethodPost, "/console/api/Produce", publishOne)
		leader.Consumers.Backlogs.Store(&[]telemetry.Backlog{{Stream: "orders", Consumer: "mail", Records: 1234}})
		for _, n := range nodes {
			n.Manager.NoteHistory()
		}
		return len(newest("PastPulses", `{}`).Pulses) == 2 && newest("StreamPast", `{"name": "orders"}`).Value > 0 &&
			newest("ConsumerPast", `{"consumer": "mail"}`).Value == 1234
	})
}
