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
		about         wire.About
		oldText, want string
	}{
		{wire.About{}, `clicks and billing may not see orders`, ""},
		{wire.About{Subject: "ordersx.new"}, `ann may not publish "ordersx.new"`, ""},
		{wire.About{Subject: "web.orders"}, `ann may not publish "web.orders"`, "clicks"},
		{wire.About{Subject: "orders.billing"}, `ann may not read "orders.billing"`, "orders"},
		{wire.About{Subject: "*.new"}, `ann may not read "*.new"`, "clicks orders orders.new"},
		{wire.About{Stream: "orders"}, `ann may not see the stream "orders"`, "orders orders.new"},
		{wire.About{Stream: "orders.eu"}, `ann may not see the stream "orders.eu"`, ""},
		{wire.About{Consumer: "billing"}, `ann may not use the consumer "billing"`, "billing"},
		{wire.About{Consumer: "billing.eu"}, `The group billing.eu has a member that`, ""},
		{wire.About{Consumer: "orders"}, `ann may not use the consumer "orders"`, ""},
	} {
		other := diagnose.Failure{Kind: diagnose.Refused, Reason: "DENIED", Counts: []uint64{1, 1, 1}, Total: 3}
		typed, old := other, other
		typed.About, typed.Words, old.Words = x.about, "clicks orders.new billing", x.oldText
		for _, failures := range [][]diagnose.Failure{{other, typed}, diagnose.OfOldNode([]diagnose.Failure{other, old})} {
			s := diagnosetest.Planted()
			s.Nodes[0].Failures, s.Named["clicks"].Subjects = failures, []string{"web.>"}
			var blamed []string
			for _, target := range []string{"stream clicks", "stream orders", "subject orders.new", "consumer billing"} {
				if kind, name, _ := strings.Cut(target, " "); len(s.Why(diagnose.Target{Kind: kind, Name: name}).Findings.Serious()) > 0 {
					blamed = append(blamed, name)
				}
			}
			if got := strings.Join(blamed, " "); got != x.want {
				t.Errorf("%+v concerns %q, want %q", failures[1], got, x.want)
			}
			if all := s.Why(diagnose.Target{}).Findings; len(all) != 1 {
				t.Errorf("one client has the findings %+v", all)
			}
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
