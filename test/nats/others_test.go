package accept

import (
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// `make nats-others` builds these from the versions that exporter.mod and watermill.mod name.
const (
	exporter  = "../../build/prometheus-nats-exporter"
	watermill = "../../build/watermill-nats.test"
)

func TestOtherExporter(t *testing.T) {
	s := stream(t)
	s.fill("a", 5)
	next(t, s.consumer(jetstream.ConsumerConfig{Durable: "billing"}))

	watched, err := nats.Connect(url, nats.IgnoreDiscoveredServers()) // the client above may be that of another node
	must(t, err)
	defer watched.Close()
	_, err = watched.Request("$JS.API.INFO", []byte("{}"), patience)
	must(t, err)

	address, err := free()
	must(t, err)
	host, port, _ := net.SplitHostPort(address)
	cmd := exec.Command(exporter, "-addr", host, "-port", port, "-use_internal_server_id",
		"-varz", "-connz", "-subz", "-routez", "-healthz", "-jsz=all", pages)
	cmd.Stderr = t.Output()
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	var scraped []byte
	soon(t, "the exporter answers", func() bool {
		answer, err := http.Get("http://" + address + "/metrics")
		if err != nil {
			return false
		}
		defer answer.Body.Close()
		scraped, err = io.ReadAll(answer.Body)
		return err == nil
	})
	value := func(name, label string) float64 {
		found := regexp.MustCompile(`(?m)^` + name + `\{.*` + label + `.*\} (\S+)$`).FindSubmatch(scraped)
		if found == nil {
			t.Fatalf("%s is missing in\n%s", name, scraped)
		}
		v, err := strconv.ParseFloat(string(found[1]), 64)
		must(t, err)
		return v
	}
	for name, want := range map[string]float64{
		"jetstream_stream_total_messages": 5, "jetstream_stream_total_bytes": float64(s.state().Bytes), "jetstream_stream_last_seq": 5,
		"jetstream_stream_consumer_count": 1, "jetstream_consumer_num_pending": 4, "jetstream_consumer_num_ack_pending": 1,
	} {
		if got := value(name, `stream_name="`+s.name+`"`); got != want {
			t.Errorf("%s is %v, want %v", name, got, want)
		}
	}
	for name, want := range map[string]float64{
		"gnatsd_varz_max_payload": float64(s.nc.MaxPayload()), "gnatsd_routez_num_routes": float64(len(urls) - 1), "gnatsd_healthz_status": 0,
		"gnatsd_varz_slow_consumers": 0,
	} {
		if got := value(name, ""); got != want {
			t.Errorf("%s is %v, want %v", name, got, want)
		}
	}
	for _, name := range []string{"gnatsd_varz_mem", "gnatsd_varz_start", "gnatsd_varz_total_connections", "gnatsd_varz_in_msgs",
		"gnatsd_varz_out_bytes", "gnatsd_varz_connections", "gnatsd_connz_in_msgs", "gnatsd_subsz_num_subscriptions",
		"jetstream_account_storage_used", "jetstream_server_total_messages"} {
		if got := value(name, ""); got <= 0 {
			t.Errorf("%s is %v", name, got)
		}
	}
	value("gnatsd_varz_cpu", "") // it may be 0
}

// TestOtherWatermill runs the tests of Watermill's adapter for NATS, which are its suite for every Pub/Sub.
func TestOtherWatermill(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), watermill, "-test.run=^TestPublishSubscribe$", "-test.v", "-test.parallel=20", "-test.timeout=8m")
	cmd.Env = append(os.Environ(), "WATERMILL_TEST_NATS_URL="+strings.Join(urls, ","))
	out, err := cmd.CombinedOutput()
	// The suite skips the tests that do not apply to the adapter, and those that need Docker. Their parents pass, and count here.
	const want = 62
	if passed := strings.Count(string(out), "--- PASS"); err != nil || passed != want {
		t.Errorf("%d tests have passed, want %d: %v\n%s", passed, want, err, out)
	}
}
