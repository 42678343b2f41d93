package records_test

import (
	"fmt"
	"strings"
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

func TestMoreFilters(t *testing.T) {
	n := StartNode(t, t.TempDir())
	c := LogClient(t, n)
	CreateOn(t, n, catalog.StreamSpec{Name: "x"})
	for _, subject := range []string{"x.a", "x.b", "x.c", "x.a"} {
		ProduceTo(t, c, subject, subject)
	}
	for _, r := range []*logv1.ConsumeStreamRequest{{Consumer: "group"}, {Queue: "queue"}} {
		r.Filter, r.MoreFilters, r.Credit = "x.a", []string{"x.c"}, 2
		if got := Next(t, ConsumeStream(t, c, r), 2); got[0].Subject != "x.a" || got[1].Subject != "x.c" {
			t.Errorf("%v gets %v", r, got)
		}
	}
	s, err := c.ConsumeStream(Short(t))
	if err != nil {
		t.Fatal(err)
	}
	_ = s.Send(&logv1.ConsumeStreamRequest{Filter: "x.a", MoreFilters: []string{"x.c"}}) // Recv has the error
	if _, err := s.Recv(); !strings.Contains(fmt.Sprint(err), "more_filters") {
		t.Errorf("a subscription gets %v", err)
	}
}
