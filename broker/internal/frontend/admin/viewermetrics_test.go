package admin

import (
	"testing"

	dto "github.com/prometheus/client_model/go"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
	"github.com/tidewire/tidewire/internal/catalog"
)

func labelled(name, value string) *dto.Metric {
	return &dto.Metric{Label: []*dto.LabelPair{{Name: &name, Value: &value}}}
}

// A new label fails this test until viewermetrics.go says who may see it.
func TestWhoSeesEachLabel(t *testing.T) {
	state := withPrivateStream(t)
	owner, guest := nodeViewer(state), nodeViewer(state)
	owner.loadConsumers = func() []api.ConsumerState {
		return []api.ConsumerState{{Stream: state.Stream("private"), Name: "private"}}
	}
	guest.loadConsumers, guest.seesAllClients, guest.user = owner.loadConsumers, false, "guest"
	guest.sees = func(*catalog.Stream) bool { return false }
	ofOwner, ofGuest := newScrape(owner), newScrape(guest)

	for _, m := range telemetry.Catalogue() {
		for _, label := range m.Labels {
			if label == "about" || m.Name == "tidewire_metrics_partial" { // the node adds that metric after the filter
				continue
			}
			series, private := labelled(label, "private"), label == "stream" || label == "consumer" || label == "who"
			if !ofOwner.sees(series) || ofGuest.sees(series) == private {
				t.Errorf("%s of %s: the owner sees it: %t; a guest: %t", label, m.Name, ofOwner.sees(series), ofGuest.sees(series))
			}
		}
	}
	for about, want := range map[string][2]bool{
		"cluster": {true, true}, "node 2": {true, true}, "stream private": {true, false}, "consumer private": {true, false},
		"stream deleted": {false, false}, "consumer deleted": {false, false}, telemetry.OtherStreams: {false, false},
	} {
		series := labelled("about", about)
		if got := [2]bool{ofOwner.sees(series), ofGuest.sees(series)}; got != want {
			t.Errorf("the owner and a guest see a finding about %s: %v", about, got)
		}
	}
	if ofOwner.sees(labelled("subject", "private")) {
		t.Error("an unknown label is shown")
	}
}
