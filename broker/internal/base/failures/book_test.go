package failures

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/proto/wire"
)

func denied(user, client, words string) diagnose.Failure {
	return Refusal("kafka", &auth.Identity{Name: user}, client, "DENIED", words, wire.About{})
}

func dropped(consumer string, stored int64) diagnose.Failure {
	return diagnose.Failure{Kind: diagnose.Dropped, Stream: 1, Consumer: consumer,
		Stored: stored, Words: "bad address", Filters: []string{">"}}
}

// advance moves the virtual clock of synctest.
func advance(d time.Duration) { <-time.After(d) }

func TestCountsAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b Book
		for i, step := range []struct {
			after time.Duration
			log   bool
		}{{0, true}, {time.Second, false}, {20 * time.Second, false}, {40 * time.Second, true}} {
			advance(step.after)
			if log := b.Add(denied("shop", "app", fmt.Sprint("reason ", i))); log != step.log {
				t.Errorf("step %d logs: %t", i, log)
			}
		}
		advance(10 * time.Second)
		got := b.Recent()
		if len(got) != 1 || !slices.Equal(got[0].Counts, []uint64{0, 1, 0, 0, 0, 1, 0, 2}) || got[0].Ago != 10*time.Second || got[0].Words != "reason 3" {
			t.Errorf("got %+v", got)
		}
		advance(diagnose.FailureWindow - 10*time.Second) // the same place in the ring
		if b.Add(denied("shop", "app", "")); !slices.Equal(b.Recent()[0].Counts, []uint64{1}) {
			t.Errorf("old counts stay: %+v", b.Recent())
		}
		advance(diagnose.FailureWindow)
		if len(b.Recent()) != 0 || b.Totals()[Labels{diagnose.Refused, "DENIED", "kafka", ""}] != 5 {
			t.Errorf("later: %+v, %v", b.Recent(), b.Totals())
		}
	})
}

func TestDroppedRecordsStayForADay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b Book
		for _, stored := range []int64{9, 7, 0, 8} {
			b.Add(dropped("mailer", stored))
		}
		b.Unquote(1)
		advance(23 * time.Hour)
		if got := b.Recent(); len(got) != 1 || got[0].Total != 4 || got[0].Stored != 7 || got[0].Words != "" {
			t.Errorf("got %+v", got)
		}
		if advance(time.Hour); len(b.Recent())+len(b.Totals()) != 0 {
			t.Errorf("after a day: %+v, %v", b.Recent(), b.Totals())
		}
	})
}

func TestRoutineErrorsDoNotCount(t *testing.T) {
	var b Book
	for _, reason := range []string{"NOT_LEADER", "KEY_CHANGED", "STREAM_EXISTS", "made up", "UNKNOWN_STREAM"} {
		b.Add(Refusal("http", new(auth.Identity), "", reason, "", wire.About{}))
	}
	if b.StreamsChanged(); len(b.Recent()) != 0 || len(b.Totals()) != 1 {
		t.Errorf("got %+v, %v", b.Recent(), b.Totals())
	}
}

func TestOneUserDisplacesNoOther(t *testing.T) {
	var b Book
	b.Add(denied("pay", "app", ""))
	logged, long := 0, strings.Repeat("€", 1000)
	for i := range 1000 {
		if b.Add(denied("shop", fmt.Sprint(i, " ", long), long)) {
			logged++
		}
	}
	total := uint64(0)
	for _, f := range b.Recent() {
		if total += f.Total; len(f.Client) > maxTextBytes || len(f.Words) > maxTextBytes || !utf8.ValidString(f.Client+f.Words) {
			t.Errorf("%+v is kept", f)
		}
	}
	if kept := len(b.Recent()); kept != maxUserEntries+2 || logged != maxUserEntries+1 || total != 1001 {
		t.Errorf("%d causes with %d refusals are kept, and %d logged", kept, total, logged)
	}
}

func TestCausesAndLabelsAreBounded(t *testing.T) {
	var b Book
	b.Add(denied("pay", "app", ""))
	for i := range 1000 {
		b.Add(dropped(fmt.Sprint(i), 0))
	}
	totals := b.Totals()
	if other := totals[Labels{Kind: diagnose.Dropped, Consumer: otherConsumers}]; other != 1000-maxNamed || len(totals) != maxNamed+2 {
		t.Errorf("%d series, and %d failures of other consumers", len(totals), other)
	}
	first := func(f diagnose.Failure) bool { return f.Consumer == "0" }
	if kept := len(b.Recent()); kept != maxCauses+1 || !slices.ContainsFunc(b.Recent(), first) {
		t.Errorf("%d causes are kept", kept)
	}
}

func TestTokensAreHidden(t *testing.T) {
	var b Book
	token := creds.NewToken(creds.Fingerprint{})
	b.Add(denied("shop", token.String(), "no stream captures "+token.String()))
	if got := fmt.Sprint(b.Recent()); strings.Contains(got, token.Secret) {
		t.Errorf("got %s", got)
	}
}

func TestRefusalsKeepWhatTheyConcern(t *testing.T) {
	b := Book{StreamOf: func(subject string) string { return strings.Split(subject, ".")[0] }}
	for i := range 1000 {
		f := denied("shop", "app", "no")
		f.About = wire.About{Stream: "pay", Partition: uint32(i), HasPartition: true}
		b.Add(f)
		f.About = wire.About{Subject: fmt.Sprint("orders.", i)}
		b.Add(f)
	}
	for i := range 100 { // no stream gets the refusals of another
		f := denied("shop", "app", "no")
		f.About.Subject = fmt.Sprintf("s%d.new", i)
		b.Add(f)
	}
	totals := make(map[string]uint64)
	for _, f := range b.Recent() {
		totals[f.Client+" "+f.About.Stream+f.About.Subject] = f.Total
		if want := f.About.Stream != "" && f.About.Stream != "pay"; f.SomeSubjects != want {
			t.Errorf("%+v: SomeSubjects is %t", f.About, f.SomeSubjects)
		}
	}
	if len(totals) != maxUserEntries+1 || totals["app s0"] != 1 || totals["app s99"] != 0 ||
		totals["app pay"] != 1000 || totals["app orders"] != 1001-maxSubjectEntries {
		t.Errorf("got %v", totals)
	}
	if b.Forget(func(*diagnose.Cause) bool { return true }); len(b.entries)+len(b.userEntries) > 0 {
		t.Errorf("%v and %v stay", b.entries, b.userEntries)
	}
}

func TestTerminationIsSavedAsBefore(t *testing.T) {
	var b, restarted Book
	f := dropped("mail", 0)
	f.Words, f.About.Detail = diagnose.Terminated, wire.DetailTerminated
	b.Add(f)
	restarted.Restore(b.Save())
	if got := restarted.Recent(); strings.Contains(string(b.Save()), "about") || len(got) != 1 || got[0].About != f.About {
		t.Errorf("%s is restored as %+v", b.Save(), got)
	}
}
