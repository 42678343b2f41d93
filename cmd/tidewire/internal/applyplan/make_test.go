//go:build !race

package applyplan

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/auth"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func parsed(t *testing.T, text string) *File {
	t.Helper()
	f, err := Parse("f", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// stateOf returns a cluster with the streams, rules and quotas of a file, and with the rule of its user, admin.
func stateOf(t *testing.T, text string) *State {
	f := parsed(t, text)
	now := &State{Rules: append(auth.DefaultRules(), f.Rules...), Quotas: f.Quotas, User: "admin"}
	for _, s := range f.Streams {
		s.Partitions, s.Replicas = max(s.Partitions, 1), 1
		now.Streams = append(now.Streams, s.message())
	}
	return now
}

// steps returns the steps with prune, or the error.
func steps(want *File, now *State) string {
	p, err := Make(want, now, true)
	if err != nil {
		return err.Error()
	}
	var all []string
	for _, s := range p.Steps {
		all = append(all, strings.Join(append([]string{string(s.Action), s.Thing.String()}, s.Mask...), " "))
	}
	return strings.Join(all, "; ")
}

func TestMake(t *testing.T) {
	for _, x := range []struct{ about, has, wants, steps string }{
		{"subjects have no order, and partitions stay", "streams: {a: {subjects: [x, y], partitions: 2}}", "streams: {a: {subjects: [y, x]}}", ""},
		{"a missing section stays", "streams: {a: }\nquotas: {b: {streams: 1}}", "quotas:", "remove quota b"},
		{"a missing limit goes", "streams: {a: {max_age: 1d, tier_after: 1h, tier_bytes: 1}}", "streams: {a: }", "change stream a retention.max_age tiering"},
		{"a subject moves", "streams: {b: {subjects: [x, y]}}", "streams: {a: {subjects: x}, b: {subjects: y}}", "change stream b subjects; create stream a"},
		{"two streams swap", "streams: {a: {subjects: x}, b: {subjects: y}}", "streams: {a: {subjects: y}, b: {subjects: x}}", "stream a would capture a subject that stream b captures: apply…"},
		{"the file overlaps", "streams:", "streams: {a: , b: {subjects: a.b}}", "stream b would capture a subject that stream a captures: give…"},
		{"a store stays one", "streams: {a: {keep_latest: 1}}", "streams: {a: }", "stream a cannot change keep_latest from 1 to none…"},
		{"a store has one partition", "streams: {a: {keep_latest: 1}}", "streams: {a: {keep_latest: 1, partitions: 2}}", "stream a is compacted…"},
		{"sealed", "streams: {a: {sealed: true}}", "streams: {a: {sealed: true, max_age: 1d}}", "stream a cannot change max_age from none to 1d: it is sealed"},
		{"a consumer needs a stream", "streams: {a: }", "streams:\nconsumers: {c: {filter: a}}", "consumer c reads a, but no stream captures that…"},
		{"a stream has a name once", "streams: {a: }", "consumers: {c: [{filter: a.x}, {filter: a.y}]}", "consumer c is in the file twice…"},
		{"dead letters need one", "streams: {a: }", "consumers: {c: {kind: queue, filter: a, dead_letter: b}}", "consumer c publishes dead letters as b…"},
		{"quotas", "quotas: {up: {streams: 1}, old: {streams: 1}}", "quotas: {new: {streams: 1}, up: {streams: 2}}\nstreams: {a: }\nrules: [allow admin admin >, member new up]",
			"change quota up; create stream a; create quota new; create rule member new up; remove quota old"},
		{"the new rule comes before the old one goes", "rules: [allow a read x, deny a read x.1]", "rules: [allow admin admin >, allow a read >, deny a read x.*]",
			"create rule deny a read x.*; create rule allow a read >; remove rule allow a read x; remove rule deny a read x.1"},
		{"a member leaves before its role gets more", "rules: [member a ops]", "rules: [allow admin admin >, allow ops read x]", "remove rule member a ops; create rule allow ops read x"},
		{"the user gets its right through a role", "rules:", "rules: [allow ops admin >, member admin ops]", "create rule member admin ops; create rule allow ops admin >; remove rule allow admin admin >"},
		{"nobody is left", "rules:", "rules:", "with these rules nobody could…"},
	} {
		want, begins := strings.CutSuffix(x.steps, "…")
		if got := steps(parsed(t, x.wants), stateOf(t, x.has)); got != want && !(begins && strings.HasPrefix(got, want)) {
			t.Errorf("%s: %s", x.about, got)
		}
	}
}

// What a file cannot create is neither exported nor pruned.
func TestForeignThingsStay(t *testing.T) {
	now := stateOf(t, "streams: {a: {subjects: [a, a.>, later]}, mirror: , nats: , restoring: }")
	now.Streams[1].Mirror, now.Streams[1].Restoring, now.Streams[2].NatsSettings, now.Streams[3].Restoring = new(adminv1.Mirror), true, "{}", true
	now.Consumers = []*adminv1.Consumer{
		{Name: "a.durable", Streams: []string{"a"}, Filters: []string{"a"}},
		{Name: "mail.redrive", Streams: []string{"a"}, Filters: []string{"a"}},
		{Name: "kafka", Streams: []string{"a"}, Filters: []string{"a", "a.>"}},
		{Name: "copy", Streams: []string{"mirror"}, Filters: []string{"mirror"}},
	}
	f, notes := Export(now)
	if len(f.Streams) != 1 || len(f.Consumers) != 0 || len(notes) != 7 || steps(f, now) != "" {
		t.Errorf("%s%q: %s", f.Text(), notes, steps(f, now))
	}
	if got := steps(parsed(t, "streams: {mirror: {max_age: 1d}}"), now); !strings.HasSuffix(got, "it is a mirror") {
		t.Error(got)
	}
}

// A limit implies the policy, so only a stream without one needs the note.
func TestExportNamesALostKafkaPolicy(t *testing.T) {
	now := stateOf(t, "streams: {a: {keep_latest: 1}, b: {keep_latest: 1, max_age: 1d}, c: {keep_latest: 1}}")
	now.Streams[0].KafkaCompactDelete, now.Streams[1].KafkaCompactDelete = true, true
	f, notes := Export(now)
	if len(f.Streams) != 3 || len(notes) != 1 || !strings.HasPrefix(notes[0], "stream a has cleanup.policy=compact,delete") {
		t.Errorf("%s%q", f.Text(), notes)
	}
}

// An import has given stream b to a consumer with a narrower filter. No file can say that.
func TestExportLeavesOutAConsumerThatCededAStream(t *testing.T) {
	now := stateOf(t, "streams: {a: {}, b: {}}")
	now.Consumers = []*adminv1.Consumer{
		{Id: 1, Name: "g", Kind: "positions", Filters: []string{">"}, Streams: []string{"a"}},
		{Id: 2, Name: "g", Kind: "positions", Filters: []string{"b.x"}, Streams: []string{"b"}},
	}
	f, notes := Export(now)
	if got := steps(f, now); got != "" || len(f.Consumers) != 1 || len(notes) != 1 || !strings.Contains(notes[0], "--id 1") {
		t.Errorf("the steps %q for\n%s%q", got, f.Text(), notes)
	}
}

// Between random sets of rules, the policy itself never allows what it refuses both before and after.
func TestRulesAreNeverWider(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	names, subjects := []string{"a", "b", "c", "d"}, []string{"x", "y", "*"}
	some := func() string {
		text := "rules:\n- allow admin admin >\n"
		for range 6 {
			who := random.Perm(len(names))
			if effect := []string{"allow", "allow", "deny", "member", "member"}[random.IntN(5)]; effect == "member" {
				text += fmt.Sprintf("- member %s %s\n", names[who[0]], names[who[1]])
			} else {
				text += fmt.Sprintf("- %s %s read %s\n", effect, names[who[0]], subjects[random.IntN(3)])
			}
		}
		return text
	}
	allowed := func(rules []auth.Rule) (all []string) {
		rules = slices.Clone(rules)
		for i := range rules {
			rules[i].ID = uint64(i + 1)
		}
		policy, err := auth.NewPolicy(1, rules)
		if err != nil {
			t.Fatal(err)
		}
		for _, who := range names {
			for _, subject := range []string{"x", "y", "z"} {
				if policy.Decide(who, auth.RightRead, subject).Allowed {
					all = append(all, who+" "+subject)
				}
			}
		}
		return all
	}
	const rounds = 60
	refused := 0
	for range rounds {
		old, next := parsed(t, some()), parsed(t, some())
		p, err := Make(next, &State{Rules: old.Rules, User: "admin"}, true)
		if err != nil {
			refused++
			continue
		}
		rules, either := old.Rules, slices.Concat(allowed(old.Rules), allowed(next.Rules))
		for _, s := range p.Steps {
			rules = s.applyTo(rules)
			for _, right := range allowed(rules) {
				if !slices.Contains(either, right) {
					t.Fatalf("after %s %s: %s\nfrom %sto %s", s.Action, s.Thing, right, old.Text(), next.Text())
				}
			}
		}
		if left := steps(next, &State{Rules: rules}); left != "" {
			t.Fatalf("a second run: %s", left)
		}
	}
	if refused > rounds/20 {
		t.Errorf("%d of %d changes found no order", refused, rounds)
	}
}

func TestQueueAndItsStreams(t *testing.T) {
	const queue = "\nconsumers: {q: {kind: queue, filter: m.>, dead_letter: dead}}"
	now := stateOf(t, "streams: {one: {subjects: m.a}, dead: }")
	now.Consumers = []*adminv1.Consumer{{Name: "q", Streams: []string{"one"}, Filters: []string{"m.>"}, Queue: &adminv1.QueueSettings{DeadLetter: "dead"}}}
	for wants, want := range map[string]string{
		"streams: {one: {subjects: m.a}, dead: }":                       "",
		"streams: {one: {subjects: m.a}, two: {subjects: m.b}, dead: }": "create stream two; change consumer q",
		"streams: {one: {subjects: m.a}}":                               "consumer q publishes dead letters as dead, but no stream would capture that any more: keep the stream, or remove dead_letter",
	} {
		if got := steps(parsed(t, wants+queue), now); got != want {
			t.Errorf("%s: got %q, want %q", wants, got, want)
		}
	}
	now.Consumers[0].SettingsDiffer = true
	if got := steps(parsed(t, queue), now); got != "change consumer q" {
		t.Errorf("a queue with other settings in one partition: %q", got)
	}
}

// Without prune, a stored allow must not cancel the narrowing of a rule.
func TestNarrowedRule(t *testing.T) {
	for _, x := range []struct {
		has, wants string
		refused    bool
	}{
		{"allow eve read pay.>", "allow eve read pay.public.>", true},
		{"allow eve read pay.**", "allow eve read pay.>", true},
		{"allow eve read >", "allow eve read pay.**", true},
		{"allow * read pay.*", "allow * read pay.a", true},
		{"allow eve publish,read pay", "allow eve read pay", true},
		{"allow eve admin pay.>", "allow eve read pay.>", true},
		{"allow eve read pay.>", "allow eve publish,read pay.a", true},
		{"allow eve read pay.>\n- allow eve read pay.a", "allow eve read pay.a", true}, // an earlier run has added it

		{"allow eve read pay.>", "allow eve read pay.>\n- allow eve read pay.a", false},
		{"allow eve read pay.a", "allow eve read pay.>", false},
		{"allow eve read pay", "allow eve publish,read pay", false},
		{"allow eve publish,read pay", "allow eve read pay\n- allow eve publish pay", false},
		{"allow eve read pay.>", "allow eve read pay.a\n- member eve hr\n- allow hr read >", false},
		{"allow eve read pay.>", "allow bob read pay.a", false},
		{"allow eve read pay.>", "allow eve publish pay.a", false},
		{"allow eve read pay.>", "allow eve read orders", false},
		{"allow eve read pay.>", "deny eve read pay.a", false},
		{"deny eve read pay.>", "allow eve read pay.a", false},
	} {
		want, now := parsed(t, "rules:\n- allow admin admin >\n- "+x.wants), stateOf(t, "rules:\n- "+x.has)
		_, err := Make(want, now, false)
		if (err != nil) != x.refused || err != nil && !strings.Contains(err.Error(), "--prune or `tidewire acl rm") {
			t.Errorf("from %q to %q: %v", x.has, x.wants, err)
		}
		if _, err := Make(want, now, true); err != nil {
			t.Errorf("from %q to %q with prune: %v", x.has, x.wants, err)
		}
	}
}

func TestDifferencesShowDefaults(t *testing.T) {
	for has, want := range map[string]string{
		"max_record_bytes: 16MiB":               "[{max_record_bytes 16MiB 1MiB}]",
		"id_window: 1h":                         "[{id_window 1h 2m}]",
		"max_age: 1h":                           "[{max_age 1h none}]",
		"max_record_bytes: 1MiB, id_window: 2m": "[]",
	} {
		p, err := Make(parsed(t, "streams: {a: }"), stateOf(t, "streams: {a: {"+has+"}}"), false)
		if err != nil {
			t.Fatal(err)
		}
		var got []Difference
		for _, s := range p.Steps {
			got = append(got, s.Differences...)
		}
		if fmt.Sprint(got) != want {
			t.Errorf("without %s: %v, want %s", has, got, want)
		}
	}
}
