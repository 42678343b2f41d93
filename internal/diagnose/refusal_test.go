package diagnose_test

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/diagnose/diagnosetest"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestWhatARefusalConcerns(t *testing.T) {
	for _, x := range []struct {
		about wire.About
		want  string
	}{
		{wire.About{}, ""},
		{wire.About{Subject: "ordersx.new"}, ""},
		{wire.About{Subject: "web.orders"}, "clicks"},
		{wire.About{Subject: "orders.billing"}, "orders"},
		{wire.About{Subject: "*.new"}, "clicks orders orders.new"},
		{wire.About{Stream: "orders"}, "orders orders.new"},
		{wire.About{Stream: "orders.eu"}, ""},
		{wire.About{Consumer: "billing"}, "billing"},
		{wire.About{Consumer: "billing.eu"}, ""},
		{wire.About{Consumer: "orders"}, ""},
	} {
		other := diagnose.Failure{Kind: diagnose.Refused, Reason: "DENIED", Counts: []uint64{1, 1, 1}, Total: 3}
		typed := other
		typed.About = x.about
		typed.Words = "clicks orders.new billing"
		s := diagnosetest.Planted()
		s.Nodes[0].Failures = []diagnose.Failure{other, typed}
		s.Named["clicks"].Subjects = []string{"web.>"}
		var blamed []string
		for _, target := range []string{"stream clicks", "stream orders", "subject orders.new", "consumer billing"} {
			if kind, name, _ := strings.Cut(target, " "); len(s.Why(diagnose.Target{Kind: kind, Name: name}).Findings.Serious()) > 0 {
				blamed = append(blamed, name)
			}
		}
		if got := strings.Join(blamed, " "); got != x.want {
			t.Errorf("%+v concerns %q, want %q", typed, got, x.want)
		}
		if all := s.Why(diagnose.Target{}).Findings; len(all) != 1 {
			t.Errorf("one client has the findings %+v", all)
		}
	}
}

func TestUnnamedSubjectsConcernOnlyTheirStream(t *testing.T) {
	s := diagnosetest.Planted()
	s.Nodes[0].Failures = []diagnose.Failure{{Counts: []uint64{1, 1, 1}, Total: 3,
		Kind: diagnose.Refused, Reason: "DENIED", About: wire.About{Stream: "orders"}, SomeSubjects: true}}
	for target, want := range map[diagnose.Target]int{{Kind: "stream", Name: "orders"}: 1, {Kind: "subject", Name: "orders.new"}: 0} {
		if got := s.Why(target).Findings.Serious(); len(got) != want {
			t.Errorf("%v has the warnings %+v, want %d", target, got, want)
		}
	}
}
