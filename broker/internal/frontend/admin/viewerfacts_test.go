package admin

import (
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// filled returns a T in which no exported field is zero, and each text is "private".
func filled[T any]() *T {
	var fill func(v reflect.Value) reflect.Value
	fill = func(v reflect.Value) reflect.Value {
		one := func(t reflect.Type) reflect.Value { return fill(reflect.New(t).Elem()) }
		switch t := v.Type(); t.Kind() {
		case reflect.String:
			v.SetString("private")
		case reflect.Bool:
			v.SetBool(true)
		case reflect.Pointer:
			v.Set(one(t.Elem()).Addr())
		case reflect.Slice:
			v.Set(reflect.Append(v, one(t.Elem())))
		case reflect.Map:
			v.Set(reflect.MakeMap(t))
			v.SetMapIndex(one(t.Key()), one(t.Elem()))
		case reflect.Struct:
			if at, ok := v.Addr().Interface().(*time.Time); ok {
				*at = time.Unix(1, 0)
			}
			for field, value := range v.Fields() {
				if field.IsExported() {
					fill(value)
				}
			}
		default:
			v.Set(reflect.ValueOf(1).Convert(t))
		}
		return v
	}
	out := new(T)
	fill(reflect.ValueOf(out).Elem())
	return out
}

// withPrivateStream returns a catalog whose stream 1 has the name "private".
func withPrivateStream(t *testing.T) *catalog.State {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	files, err := storage.OSFS(dir)
	check(err)
	defer files.Close()
	log, err := storage.Open(storage.Config{FS: files, Dir: "catalog", Partition: catalog.CatalogGroup})
	check(err)
	defer log.Close()
	store, err := raft.OpenCatalogStable(filepath.Join(dir, "catalog.db"), raft.StableOptions{})
	check(err)
	defer store.Close()
	stable, err := store.Group(catalog.CatalogGroup)
	check(err)
	c, err := catalog.OpenCatalog(t.Context(), catalog.CatalogConfig{Node: 1, Server: "1.1", Log: log, Stable: stable,
		Fatal: func(err error) { t.Error(err) }})
	check(err)
	defer c.Stop()
	check(c.BeginFloor(t.Context()))
	_, err = c.CreateStream(t.Context(), catalog.StreamSpec{Name: "private"})
	check(err)
	return c.State()
}

// A new field fails this test until viewerfacts.go says who may see it.
func TestOperatorSeesAllFacts(t *testing.T) {
	v := nodeViewer(withPrivateStream(t))
	v.mayReadFilters = v.mayListFilters
	facts, activity := *filled[diagnose.NodeFacts](), filled[adminv1.NodeActivity]()
	if got := v.facts(facts); !reflect.DeepEqual(got, facts) {
		t.Errorf("got  %+v\nwant %+v", got, facts)
	}
	if got := v.activity([]*adminv1.NodeActivity{activity})[0]; !proto.Equal(got, activity) {
		t.Errorf("got  %v\nwant %v", got, activity)
	}
}

func TestGuestSeesNoNames(t *testing.T) {
	v := nodeViewer(withPrivateStream(t))
	v.seesAllClients, v.user, v.mayListFilters, v.sees = false, "guest", v.mayReadFilters, func(*catalog.Stream) bool { return false }
	facts := *filled[diagnose.NodeFacts]()   // with a failure of a kind that only a later version knows
	facts.DialError, facts.Budgets = "", nil // these are about the node alone
	facts.Issuers[0].Prefix, facts.Issuers[0].URL = "", ""
	got := fmt.Sprintf("%+v %v", v.facts(facts), v.activity([]*adminv1.NodeActivity{filled[adminv1.NodeActivity]()}))
	if strings.Contains(got, "private") || !strings.Contains(got, "Unread:only a user who may see all streams") {
		t.Error(got)
	}
}

// Groups, failures and forecasts show a consumer to the same callers as the list of consumers does.
func TestFactsOfConsumers(t *testing.T) {
	state := withPrivateStream(t)
	st := state.Stream("private")
	facts, activity := *filled[diagnose.NodeFacts](), []*adminv1.NodeActivity{filled[adminv1.NodeActivity]()}
	facts.Failures[0].Kind = diagnose.Rebalanced
	for name, c := range map[string]struct {
		mayRead, filters []string
		want             int
	}{
		"publisher":                 {nil, []string{"private.eu"}, 0},
		"reader of its subject":     {[]string{"private.eu"}, []string{"private.eu"}, 1},
		"reader of another subject": {[]string{"private.us"}, []string{"private.eu"}, 0},
		"it reads more streams":     {st.Subjects, []string{">"}, 0},
		"no commit, reader of part": {[]string{"private.eu"}, nil, 0},
		"no commit, reader of all":  {st.Subjects, nil, 1},
	} {
		v := nodeViewer(state)
		v.seesAllClients, v.mayListFilters = false, func(filters []string) bool { return slices.Equal(filters, c.mayRead) }
		v.loadConsumers = func() []api.ConsumerState {
			if c.filters == nil {
				return nil
			}
			return []api.ConsumerState{{Name: "private", Stream: st, Config: wire.ConsumerConfig{Filters: c.filters}}}
		}
		got, forecasts := v.facts(facts), v.activity(activity)[0].ConsumerForecasts
		if len(got.KafkaGroups) != c.want || len(got.Failures) != c.want || len(forecasts) != c.want || got.Publishers != nil {
			t.Errorf("%s gets %+v and %v, want %d of each", name, got, forecasts, c.want)
		}
	}
}

// The text of a failed background task names its stream.
func TestFailedTaskOfHiddenStream(t *testing.T) {
	v := nodeViewer(withPrivateStream(t))
	v.sees = func(*catalog.Stream) bool { return false }
	const hidden, purged = 1, 2 // ids of streams
	for stream, want := range map[uint64]bool{hidden: false, purged: true} {
		failure := diagnose.Failure{Cause: diagnose.Cause{Kind: diagnose.Background, Stream: stream}}
		if got := v.seesFailure(failure); got != want {
			t.Errorf("a viewer of all clients sees the failure of stream %d: %t", stream, got)
		}
	}
}

func TestFailuresOfOneTeam(t *testing.T) {
	v := nodeViewer(withPrivateStream(t))
	v.seesAllClients, v.user = false, "me"
	const mine, purged = 1, 2 // ids of streams
	const hidden, counted, quoted = "", "[]", "[text]"
	for _, c := range []struct {
		cause   diagnose.Cause
		filters []string
		want    string
	}{
		{diagnose.Cause{Kind: diagnose.Refused, User: "me"}, nil, quoted},
		{diagnose.Cause{Kind: diagnose.Refused, User: "me", Code: "GROUP_AUTHORIZATION_FAILED"}, nil, counted},
		{diagnose.Cause{Kind: diagnose.Refused, User: "other"}, nil, hidden},
		{diagnose.Cause{Kind: diagnose.Conflict, Stream: mine}, nil, quoted},
		{diagnose.Cause{Kind: diagnose.Conflict, Stream: purged}, nil, hidden},
		{diagnose.Cause{Kind: diagnose.Background, Stream: mine}, nil, quoted},
		{diagnose.Cause{Kind: diagnose.Background, Stream: purged}, nil, hidden},
		{diagnose.Cause{Kind: diagnose.Redelivered, Stream: mine}, []string{"private"}, counted},
	} {
		got := hidden
		for _, f := range v.facts(diagnose.NodeFacts{Failures: []diagnose.Failure{{Cause: c.cause, Filters: c.filters, Words: "text"}}}).Failures {
			got += "[" + f.Words + "]"
		}
		if got != c.want {
			t.Errorf("%+v: got %q, want %q", c.cause, got, c.want)
		}
	}
}
