package examine

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/mattn/go-runewidth"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/diagnose/diagnosetest"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func sighted(s *diagnose.Snapshot) *clusterView {
	return &clusterView{Snapshot: s, report: s.Why(diagnose.Target{})}
}

func newScreen(s *diagnose.Snapshot, width, height int) *topScreen {
	screen := &topScreen{table: topStreams, order: byRate, interval: time.Hour}
	screen.examine = func(last *clusterView, about diagnose.Target) (*diagnose.Report, error) {
		if about.Kind == diagnose.KindStream && last.Named[about.Name] == nil {
			return nil, errors.New("there is no such stream")
		}
		return last.Why(about), nil
	}
	screen.show(sighted(s))
	screen.Update(tea.WindowSizeMsg{Width: width, Height: height})
	return screen
}

// keys presses keys, whose names are separated by spaces. It reports whether the last one ends top.
func (t *topScreen) keys(names string) (quit bool) {
	special := map[string]tea.KeyPressMsg{"enter": {Code: tea.KeyEnter}, "esc": {Code: tea.KeyEscape}, "tab": {Code: tea.KeyTab}, "backspace": {Code: tea.KeyBackspace},
		"ctrl+c": {Code: 'c', Mod: tea.ModCtrl}, "ctrl+f": {Code: 'f', Mod: tea.ModCtrl}}
	for name := range strings.FieldsSeq(names) {
		key, ok := special[name]
		if !ok {
			key = tea.KeyPressMsg{Code: rune(name[0]), Text: name}
		}
		quit = false
		if _, next := t.Update(key); next != nil {
			msg := next()
			_, quit = msg.(tea.QuitMsg)
			t.Update(msg)
		}
	}
	return quit
}

func TestTopScreen(t *testing.T) {
	s := diagnosetest.Planted("consumer billing Lag.Oldest=-50s", "consumer billing MostIdle.Idle=45s", "node 2 Activity.Sync=300ms",
		"stream clicks Activity.Subscriptions=0", "stream clicks Activity.PublishedRecords=900", "ended 3", "for 1m")
	screen := newScreen(s, 80, 9)
	var story strings.Builder
	for _, keys := range []string{"", "L", "N j", "/ C L x backspace", "enter esc", "tab", "enter", "G", "esc : n o enter", ": x enter", "/ z enter", "w", "?"} {
		if screen.keys(keys) {
			t.Errorf("%q ends top", keys)
		}
		fmt.Fprintf(&story, "# %s\n", keys)
		for line := range strings.Lines(screen.View().Content + "\n") {
			story.WriteString(strings.TrimRight(line, " \n") + "\n")
		}
	}
	story.WriteString("# --once\n" + printed(func(a *cli.App) { showTop(a, topOf(sighted(s), byRate), topTables) }))
	clitest.Golden(t, "top.txt", story.String())
	for keys, want := range map[string]bool{"q": true, ": q enter": true, "/ ctrl+c": true, "/ q": false} {
		if got := newScreen(s, 80, 9).keys(keys); got != want {
			t.Errorf("%q ends top: %v", keys, got)
		}
	}
}

// The cursor stays on its row when an update changes the order. After a failed update, the screen keeps its rows and says that they are old.
func TestTopUpdates(t *testing.T) {
	screen := newScreen(diagnosetest.Healthy(), 80, 9)
	screen.keys("j")
	next := diagnosetest.Healthy()
	next.Streams[0].Activity.PublishedRecords = 1e6
	for _, x := range []struct {
		update fetched
		first  string
	}{{fetched{snapshot: sighted(next)}, "nothing is wrong"}, {fetched{err: errors.New("\x1b[2J")}, "not updated since"}, {fetched{snapshot: sighted(next)}, "nothing is wrong"}} {
		_, again := screen.Update(x.update)
		lines := strings.Split(screen.View().Content, "\n")
		if again == nil || !strings.HasPrefix(lines[0], x.first) || strings.Contains(lines[0], "\x1b") || !strings.HasPrefix(lines[3], "> clicks  1.00 M/s") {
			t.Errorf("after %+v: %q", x.update, lines)
		}
	}
	screen.keys("enter")
	next = diagnosetest.Healthy()
	next.Streams, next.Named = nil, nil
	_, both := screen.Update(fetched{snapshot: sighted(next)}) // the next update, and the report for the page
	if screen.Update(both().(tea.BatchMsg)[1]()); !strings.Contains(screen.View().Content, "there is no such stream") {
		t.Errorf("a stream that is gone:\n%s", screen.View().Content)
	}
}

// Many rows scroll, and no screen is wider than its terminal or has escapes from names.
func TestTopFits(t *testing.T) {
	s := diagnosetest.Healthy()
	for i := range 1000 {
		name := fmt.Sprintf("s%04d", i)
		s.Streams = append(s.Streams, &diagnose.Stream{Stream: &adminv1.Stream{Name: name}, Activity: &adminv1.StreamActivity{Name: name}})
	}
	s.Nodes[0].Address, s.Consumers[0].Filters = "日本\x1b]0;x\a", []string{"a.\u202e\x1b[2J"}
	screen := newScreen(s, 80, 9)
	for _, x := range [][2]string{{"ctrl+f", "> s0004"}, {"G", "> s0999"}, {"k", "> s0998"}, {"g", "> orders"}} {
		if screen.keys(x[0]); !strings.Contains(screen.View().Content, x[1]) {
			t.Errorf("after %s:\n%s", x[0], screen.View().Content)
		}
	}
	for _, size := range [][2]int{{0, 0}, {1, 1}, {20, 5}, {200, 50}} {
		screen := newScreen(s, size[0], size[1])
		for _, keys := range []string{"G", "2", "enter", "3", "G enter G"} {
			screen.keys(keys)
			lines := strings.Split(screen.View().Content, "\n")
			if len(lines) != max(size[1], 5) || slices.ContainsFunc(lines, func(line string) bool {
				return runewidth.StringWidth(line) > max(size[0], 2) || strings.ContainsAny(line, "\x1b\a\u202e")
			}) {
				t.Errorf("%v after %s: %q", size, keys, lines)
			}
		}
	}
}
