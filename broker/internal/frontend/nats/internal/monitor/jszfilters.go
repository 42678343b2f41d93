package monitor

import (
	"fmt"
	"net/http"
	"net/url"
	"strconv"
)

// filters are the parameters of /jsz, with the meanings that nats-server gives them. None of them changes the totals.
type filters struct {
	account                      string
	accounts, streams, consumers bool
	config                       bool
	leaderOnly, streamLeaderOnly bool
	offset, limit                int // of accounts
}

// badRequest is an error that the page answers with the HTTP status 400, as nats-server does.
type badRequest string

func (e badRequest) Error() string { return string(e) }

// HTTPStatus tells package web the status.
func (badRequest) HTTPStatus() int { return http.StatusBadRequest }

func parseFilters(query url.Values) (f filters, err error) {
	f.account = query.Get("acc")
	var unused bool // there are no direct consumers, and no Raft groups with the names of NATS
	for name, value := range map[string]*bool{
		"accounts":           &f.accounts,
		"streams":            &f.streams,
		"consumers":          &f.consumers,
		"config":             &f.config,
		"leader-only":        &f.leaderOnly,
		"stream-leader-only": &f.streamLeaderOnly,
		"direct-consumers":   &unused,
		"raft":               &unused,
	} {
		if text := query.Get(name); text != "" {
			*value, err = strconv.ParseBool(text)
			if err != nil {
				return f, badRequest(fmt.Sprintf("the parameter %s is %q: give true or false", name, text))
			}
		}
	}
	for name, value := range map[string]*int{"offset": &f.offset, "limit": &f.limit} {
		if text := query.Get(name); text != "" {
			*value, err = strconv.Atoi(text)
			if err != nil {
				return f, badRequest(fmt.Sprintf("the parameter %s is %q: give a whole number", name, text))
			}
		}
	}
	f.streams = f.streams || f.consumers
	f.accounts = f.accounts || (f.streams && f.account == "")
	return f, nil
}

// showsAccount reports whether the page has the only account. A negative limit turns paging off.
func (f *filters) showsAccount() bool {
	onPage := f.offset <= 0 || f.limit < 0
	return f.account == account || (f.accounts && onPage)
}
