//go:build sim

package manage_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/diagnose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

func metricsOf(m *Matrix, role Role) string {
	m.T.Helper()
	status, text, _ := m.Browse(role).Do(http.MethodGet, "/metrics", "")
	if status != http.StatusOK || !strings.Contains(text, "\ntidewire_disk_free_bytes ") {
		m.T.Fatalf("%s gets %d %s", role, status, text)
	}
	return text
}

func TestMetricsShowWhatTheClientMaySee(t *testing.T) {
	t.Parallel()
	m := NewMatrix(t)
	m.Create("merger", "merger.>")
	records := logv1.NewLogServiceClient(m.Grpc(Administrator))
	for name, filter := range map[string]string{"billing": "orders.>", "layoffs": "merger.>"} {
		ConsumeStream(t, records, &logv1.ConsumeStreamRequest{Filter: filter, Consumer: name})
	}
	for _, who := range []string{string(Publisher), "legal"} {
		if err := m.Node.Catalog.SetQuota(t.Context(), auth.Quota{Who: who, Limits: auth.Amounts{auth.Connections: 100}}); err != nil {
			t.Fatal(err)
		}
	}
	elapse(time.Second)
	ProduceTo(t, records, "orders.eu", "a")
	ProduceTo(t, records, "merger.bid", "a")
	elapse(15 * time.Second)
	for _, name := range []string{"billing", "layoffs"} {
		m.Node.Failures.Add(diagnose.Failure{Kind: diagnose.Redelivered, Consumer: name})
	}

	all := []string{`stream="orders"`, `consumer="billing",stream`, `consumer="billing",kind`, `who="shop"`, "merger", "layoffs", "legal", `stream="(other)"`}
	sees := func(role Role, want ...string) {
		t.Helper()
		text := metricsOf(m, role)
		if got := slices.DeleteFunc(slices.Clone(all), func(s string) bool { return !strings.Contains(text, s) }); !slices.Equal(got, want) {
			t.Errorf("%s sees %v, want %v", role, got, want)
		}
		if marked := strings.Contains(text, `tidewire_metrics_partial{user="`+string(role)+`"} 1`); marked == slices.Equal(want, all) {
			t.Errorf("the answer to %s is marked as partial: %t", role, marked)
		}
	}
	sees(Administrator, all...)
	sees(Reader, all[:3]...)
	sees(Publisher, `stream="orders"`, `who="shop"`)
	sees(NobodyKnown)
	AddRules(t, m.Node, Allow(NobodyKnown, auth.RightRead, auth.MetricsSubject))
	sees(NobodyKnown, all...)
}

func TestWhyNamesAPartialScraper(t *testing.T) {
	t.Parallel()
	m := NewMatrix(t)
	advice := func(role Role) string {
		got, err := adminv1.NewFindingServiceClient(m.Grpc(role)).Examine(t.Context(), new(adminv1.ExamineRequest))
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range got.Report.Findings {
			if f.Kind == "metrics-partial" {
				return f.Level + ": " + f.Remedies[0].Command
			}
		}
		return ""
	}
	for range 3 {
		metricsOf(m, NobodyKnown)
		elapse(15 * time.Second)
	}
	const want = "warning: tidewire acl allow guest read '" + auth.MetricsSubject + "'"
	for role, want := range map[Role]string{Administrator: want, NobodyKnown: want, Publisher: ""} {
		if got := advice(role); got != want {
			t.Errorf("why tells %s %q, want %q", role, got, want)
		}
	}
	if !strings.Contains(metricsOf(m, NobodyKnown), `tidewire_findings{about="cluster",kind="metrics-partial",level="warning"} 1`) {
		t.Error("the scraper does not get the finding, so the alert rules of 0.3.0 stay silent")
	}
	AddRules(t, m.Node, Allow(NobodyKnown, auth.RightRead, auth.MetricsSubject))
	metricsOf(m, NobodyKnown)
	if got := advice(Administrator); got != "" {
		t.Errorf("with the permission, why says %q", got)
	}
}
