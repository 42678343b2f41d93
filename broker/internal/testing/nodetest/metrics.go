package nodetest

import (
	"fmt"
	"io"
	"math"
	"net/http"
	"strings"
	"testing"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/proto/wire"
)

// ask sends one HTTP request on a connection of its own.
func ask(t testing.TB, n *node.Node, path string) (code int, body string) {
	t.Helper()
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: Patience}
	resp, err := client.Get("http://" + n.Addr().String() + path)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(b)
}

// Figures are the values of /metrics, by name and labels as they are written there.
type Figures map[string]float64

// scrape reads and parses the node's /metrics.
func scrape(t testing.TB, n *node.Node) Figures {
	t.Helper()
	code, body := ask(t, n, "/metrics")
	if code != 200 {
		t.Fatalf("/metrics: %d %s", code, body)
	}
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	out := make(Figures)
	for name, f := range families {
		for _, m := range f.Metric {
			var labels []string
			for _, l := range m.Label {
				labels = append(labels, fmt.Sprintf("%s=%s", l.GetName(), l.GetValue()))
			}
			key := name
			if len(labels) > 0 {
				key += "{" + strings.Join(labels, ",") + "}"
			}
			switch f.GetType() {
			case dto.MetricType_COUNTER:
				out[key] = m.Counter.GetValue()
			case dto.MetricType_GAUGE:
				out[key] = m.Gauge.GetValue()
			case dto.MetricType_HISTOGRAM:
				out[key+" count"] = float64(m.Histogram.GetSampleCount())
				out[key+" sum"] = m.Histogram.GetSampleSum()
			}
		}
	}
	return out
}

// Expect compares the metrics. It collects them again until all are right, as some are counted just after the answer.
// NaN means that a metric does not exist.
func Expect(t testing.TB, n *node.Node, want Figures) Figures {
	t.Helper()
	var got Figures
	var wrong strings.Builder
	Eventually(t, &wrong, func() bool {
		got = scrape(t, n)
		wrong.Reset()
		for key, v := range want {
			g, ok := got[key]
			shouldExist := !math.IsNaN(v)
			if ok != shouldExist || ok && g != v {
				fmt.Fprintf(&wrong, "\n%s is %v (there: %v), want %v", key, g, ok, v)
			}
		}
		return wrong.Len() == 0
	})
	return got
}

// MustRead returns the next frame, whatever it is.
func (p *WireClient) MustRead() wire.Frame {
	p.T.Helper()
	f, err := p.Read()
	if err != nil {
		p.T.Fatal(err)
	}
	return f
}
