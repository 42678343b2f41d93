package manage_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
)

// A user who may read only parts of a stream finds the records of those parts, each once and in order, and no others.
func TestConsoleSearchesPermittedSubjects(t *testing.T) {
	t.Parallel()
	m := NewMatrix(t)
	setConsole(t, m.Node, env.ConsoleWrite, "")
	deny := Allow(NobodyKnown, auth.RightRead, "orders.asia.secret")
	deny.Effect = auth.Deny
	AddRules(t, m.Node, deny, Allow(NobodyKnown, auth.RightPublish, "orders.us.>"),
		Allow(NobodyKnown, auth.RightRead, "orders.eu.>"), Allow(NobodyKnown, auth.RightRead, "orders.*.paid"))
	admin, guest := m.Browse(Administrator), m.Browse(NobodyKnown)
	for _, subject := range []string{"eu.new", "us.new", "us.paid", "asia.secret", "eu.paid", "eu.new"} {
		message := object{"subject": "orders." + subject, "value": []byte(subject)}
		ask[object](t, admin, "Produce", object{"message": message}, http.StatusOK)
	}
	for filter, want := range map[string]string{"": "eu.new us.paid eu.paid eu.new", "*.*.new": "eu.new eu.new", "orders.us.>": "us.paid"} {
		for _, backward := range []bool{false, true} {
			var got []string
			for _, h := range allHits(t, guest, "Search", object{"stream": "orders", "filter": filter, "backward": backward, "limit": 3}) {
				got = append(got, string(h.Record.Value))
			}
			if backward {
				slices.Reverse(got)
			}
			if strings.Join(got, " ") != want {
				t.Errorf("filter %q, backward %v: got %q, want %s", filter, backward, got, want)
			}
		}
	}
	for _, filter := range []string{"orders.us.new", "orders.asia.secret"} {
		guest.Call("Search", fmt.Sprintf(`{"stream": "orders", "filter": %q, "limit": 1}`, filter), http.StatusForbidden)
	}

	// Filters cannot say what the deny leaves of this permission, so the search would lack permitted records.
	AddRules(t, m.Node, Allow(NobodyKnown, auth.RightRead, "orders.asia.>"))
	guest.Call("Search", `{"stream": "orders", "limit": 1}`, http.StatusForbidden)
	guest.Call("Search", `{"stream": "orders", "filter": "orders.eu.>", "limit": 1}`, http.StatusOK)
}
