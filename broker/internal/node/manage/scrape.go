package manage

import (
	"net"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/diagnose"
)

// metricsFor returns the metrics that the client of a request may see, in a node with ACLs (web.Config.Metrics).
func (mg *Manager) metricsFor(c net.Conn, r *http.Request) prometheus.Gatherer {
	id, err := mg.identify(c, r)
	if err != nil { // its token has just expired, or was revoked
		return prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) { return nil, mg.WireError(err) })
	}
	complete := mg.guard.Rules().ReadsMetrics(&id) // authorizePage lets nobody in before the node has its rules
	mg.noteScrape(&id, complete)
	if complete {
		return mg.Metrics.Gatherer()
	}
	visible := mg.Admin.VisibleMetrics(r.Context(), &id, mg.Metrics.Gatherer())
	return prometheus.Gatherers{visible, telemetry.Partial(id.Name)}
}

// noteScrape counts a scrape for the finding metrics-partial.
func (mg *Manager) noteScrape(id *auth.Identity, complete bool) {
	partial := diagnose.Cause{Kind: diagnose.PartialScrape, User: id.Name}
	if !complete {
		mg.Failures.Add(diagnose.Failure{Cause: partial, Host: id.Remote.Addr()})
		return
	}
	mg.Failures.Add(diagnose.Failure{Kind: diagnose.FullScrape})
	mg.Failures.Forget(func(c *diagnose.Cause) bool { return *c == partial })
}
