package examine

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/mattn/go-runewidth"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/auth/bearer"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/text/prose"
)

const topKeys = `  1 2 3, tab     streams, consumers, nodes; also :streams, :consumers, :nodes
  j k, arrows    down, up; g G first, last; ctrl-f ctrl-b one page
  R L N          sort by rate, lag, name
  /              show only rows that contain a text
  enter, d       explain the row, as tidewire why does
  w              explain the entire cluster
  esc            go back, or clear the filter
  ?              show the keys
  q, :q, ctrl-c  quit`

// topScreen is the screen of top (tea.Model).
type topScreen struct {
	// These ask the cluster, on other goroutines: fetch for the tables, and examine for the report of `tidewire why`.
	fetch   func(last *clusterView) (*clusterView, error)
	examine func(last *clusterView, about diagnose.Target) (*diagnose.Report, error)

	interval time.Duration
	flags    [][2]string // names and values of flags to add to the commands that explanations suggest
	color    bool

	width, height int
	snapshot      *clusterView
	top           *topJSON
	failure       string // why the latest update has failed

	table, order, filter string
	selected             diagnose.Target // the row with the cursor, wherever it moves; zero: the first row
	scrolled             int             // rows of the table above the screen

	prompt, typed string // while the user types a command or a filter, prompt is ":" or "/"
	mistake       string // what was wrong with the last command

	page     func() []string // the lines of a text that covers the table; nil: there is none
	pageLine int             // the first of them on the screen

	explained *diagnose.Target // what the page explains; nil: nothing
	asking    bool             // a call of examine is running
}

// examined is the result of examine.
type examined struct {
	about  diagnose.Target
	report *diagnose.Report
	err    error
}

// fetched is the message with the result of a periodic update.
type fetched struct {
	snapshot *clusterView
	err      error
}

func (t *topScreen) show(s *clusterView) {
	t.snapshot = s
	t.top = topOf(s, t.order)
	t.failure = ""
}

// Init implements tea.Model.
func (t *topScreen) Init() tea.Cmd { return t.fetchNext() }

func (t *topScreen) fetchNext() tea.Cmd {
	last := t.snapshot
	return tea.Tick(t.interval, func(time.Time) tea.Msg {
		s, err := t.fetch(last)
		return fetched{snapshot: s, err: err}
	})
}

// Update implements tea.Model.
func (t *topScreen) Update(msg tea.Msg) (_ tea.Model, next tea.Cmd) {
	switch msg := msg.(type) {
	case tea.WindowSizeMsg:
		t.width, t.height = msg.Width, msg.Height
	case fetched:
		t.failure = failureText(msg.err)
		if msg.err == nil {
			t.show(msg.snapshot)
		}
		next = tea.Batch(t.fetchNext(), t.examineNext())
	case examined:
		t.asking = false
		if t.explained != nil && *t.explained == msg.about {
			t.showExamined(msg)
		} else {
			next = t.examineNext()
		}
	case tea.KeyPressMsg:
		before := t.explained
		if t.press(msg) {
			next = tea.Quit
		} else if t.explained != before {
			next = t.examineNext()
		}
	}
	return t, next
}

func failureText(err error) string {
	code := status.Code(err)
	noAnswer := code == codes.Unavailable || code == codes.DeadlineExceeded
	if noAnswer && !errors.Is(err, bearer.ErrLate) {
		return "no node answers"
	}
	return status.Convert(err).Message()
}

// press handles a key, and reports whether top ends.
func (t *topScreen) press(key tea.KeyPressMsg) (quit bool) {
	name := key.String()
	t.mistake = ""
	if t.prompt != "" && name != "ctrl+c" {
		return t.edit(key)
	}
	const far = 1 << 30
	moves := map[string]int{
		"j":      1,
		"down":   1,
		"k":      -1,
		"up":     -1,
		"g":      -far,
		"home":   -far,
		"G":      far,
		"end":    far,
		"ctrl+f": t.bodyHeight(),
		"pgdown": t.bodyHeight(),
		"ctrl+b": -t.bodyHeight(),
		"pgup":   -t.bodyHeight(),
	}
	switch name {
	case "q", "ctrl+c":
		return true
	case "1", "2", "3":
		t.open(topTables[name[0]-'1'])
	case "tab":
		t.open(topTables[(slices.Index(topTables, t.table)+1)%len(topTables)])
	case "R", "L", "N":
		t.order = map[string]string{"R": byRate, "L": byLag, "N": byName}[name]
		t.top = topOf(t.snapshot, t.order)
		t.selected = diagnose.Target{}
	case ":", "/":
		t.prompt = name
		t.typed = ""
	case "enter", "d":
		if _, rows, at := t.rows(); len(rows) > 0 && t.page == nil {
			t.selected = rows[at].target
			t.explain(t.selected)
		}
	case "w":
		t.explain(diagnose.Target{})
	case "?":
		t.page = func() []string { return strings.Split(topKeys, "\n") }
		t.pageLine = 0
		t.explained = nil
	case "esc":
		if t.page == nil {
			t.filter = ""
		}
		t.page = nil
		t.explained = nil
	default:
		if by, moving := moves[name]; moving {
			t.move(by)
		}
	}
	return false
}

// edit handles a key while the user types after a prompt, and reports whether top ends.
func (t *topScreen) edit(key tea.KeyPressMsg) (quit bool) {
	prompt := t.prompt
	switch key.String() {
	case "enter":
		t.prompt = ""
		if prompt == ":" {
			return t.command(strings.TrimSpace(t.typed))
		}
	case "esc":
		t.prompt, t.typed = "", ""
	case "backspace":
		runes := []rune(t.typed)
		t.typed = string(runes[:max(len(runes)-1, 0)])
	default:
		t.typed += key.Text
	}
	if prompt == "/" {
		t.filter = t.typed
		t.page = nil
	}
	return false
}

func (t *topScreen) command(word string) (quit bool) {
	switch table := tableNamed(word); {
	case word == "q" || word == "q!" || word == "quit":
		return true
	case table != "":
		t.open(table)
	case word != "":
		t.mistake = fmt.Sprintf("%q is none of %s, q", word, strings.Join(topTables, ", "))
	}
	return false
}

func (t *topScreen) open(table string) {
	t.table = table
	t.filter = ""
	t.selected = diagnose.Target{}
	t.page = nil
	t.explained = nil
}

// explain covers the table with the report of `tidewire why`. Each update refreshes that report.
func (t *topScreen) explain(about diagnose.Target) {
	t.page = func() []string { return []string{about.String() + ": asking the nodes…"} }
	t.pageLine = 0
	t.explained = &about
}

// examineNext requests the report for the open page, unless a request is already running.
func (t *topScreen) examineNext() tea.Cmd {
	if t.explained == nil || t.asking {
		return nil
	}
	t.asking = true
	last := t.snapshot
	about := *t.explained
	return func() tea.Msg {
		r, err := t.examine(last, about)
		return examined{about: about, report: r, err: err}
	}
}

func (t *topScreen) showExamined(e examined) {
	if e.err != nil {
		t.page = func() []string { return strings.Split(e.about.String()+": "+failureText(e.err), "\n") }
		return
	}
	e.report.Findings.AddFlags(t.flags)
	t.page = func() []string {
		var text strings.Builder
		(&cli.App{Out: &text, Width: t.width}).ShowReport(e.report, false)
		// Wrap long lines, because styled would truncate them, and a suggested command must be complete.
		return strings.Split(runewidth.Wrap(strings.TrimSpace(text.String()), max(t.width, 1)), "\n")
	}
}

func (t *topScreen) move(by int) {
	if t.page != nil {
		t.pageLine = max(min(t.pageLine+by, len(t.page())-t.bodyHeight()), 0)
	} else if _, rows, at := t.rows(); len(rows) > 0 {
		t.selected = rows[max(min(at+by, len(rows)-1), 0)].target
	}
}

// rows returns the rows that the filter lets through, and the place of the selected one.
func (t *topScreen) rows() (head []string, rows []topRow, selected int) {
	head, rows = t.top.table(t.table)
	rows = slices.DeleteFunc(rows, func(r topRow) bool {
		return t.filter != "" && !strings.Contains(strings.ToLower(strings.Join(r.cells, " ")), strings.ToLower(t.filter))
	})
	return head, rows, max(slices.IndexFunc(rows, func(r topRow) bool { return r.target == t.selected }), 0)
}

// bodyHeight is the number of lines between the two header lines and the bottom line.
func (t *topScreen) bodyHeight() int { return max(t.height-3, 2) }

// styled escapes a line, cuts it to the width of the screen, and gives it an attribute. Every line of the screen passes it.
func (t *topScreen) styled(style, line string) string {
	line = runewidth.Truncate(prose.Printable(line), t.width, "…")
	if !t.color || style == "" {
		return line
	}
	return "\x1b[" + style + "m" + line + "\x1b[0m"
}

// View implements tea.Model.
func (t *topScreen) View() tea.View {
	state := t.styled(cli.StyleBold, t.top.State)
	if t.failure != "" {
		state = t.styled(cli.StyleRed, fmt.Sprintf("not updated since %s, trying again: %s",
			t.snapshot.Now.Local().Format(time.TimeOnly), t.failure))
	}
	body := t.tableLines
	hint := "enter why  w cluster  / filter  R L N sort  ? keys  q quit"
	if t.page != nil {
		body = t.pageLines
		hint = "esc back  j k scroll  q quit"
	}
	lines := append([]string{state, t.styled("", t.tabs())}, body()...)
	for len(lines) < t.bodyHeight()+2 {
		lines = append(lines, "")
	}
	if t.prompt != "" {
		hint = t.prompt + t.typed + "_"
	}
	v := tea.NewView(strings.Join(append(lines, t.styled("", cmp.Or(t.mistake, hint))), "\n"))
	v.AltScreen = true
	return v
}

// tabs names the tables, the order and the filter.
func (t *topScreen) tabs() (line string) {
	for i, name := range topTables {
		format := " %d %s  "
		if name == t.table {
			format = "[%d %s] "
		}
		line += fmt.Sprintf(format, i+1, name)
	}
	line += " by " + t.order
	if t.filter != "" {
		line += "  /" + t.filter
	}
	return line
}

func (t *topScreen) pageLines() []string {
	lines := t.page()
	first := max(min(t.pageLine, len(lines)-t.bodyHeight()), 0)
	lines = lines[first:min(first+t.bodyHeight(), len(lines))]
	for i, line := range lines {
		lines[i] = t.styled("", line)
	}
	return lines
}

// tableLines returns the head and the rows around the selected one.
func (t *topScreen) tableLines() []string {
	head, rows, at := t.rows()
	switch {
	case len(rows) == 0 && t.filter != "":
		return []string{"  no row contains this text; esc shows all"}
	case len(rows) == 0:
		return []string{"  there are no " + t.table}
	}
	room := t.bodyHeight() - 1
	// Scroll as little as is needed to show the selected row.
	t.scrolled = max(min(t.scrolled, at, len(rows)-room), at-room+1, 0)
	rows = rows[t.scrolled:min(t.scrolled+room, len(rows))]
	at -= t.scrolled
	var text strings.Builder
	(&cli.App{Out: &text, Width: max(t.width-2, 1)}).Table(dropColumnsToFit(cellsOf(head, rows), t.width-2))
	lines := strings.Split(strings.TrimSuffix(text.String(), "\n"), "\n")
	for i, line := range lines {
		switch {
		case i == 0:
			lines[i] = t.styled(cli.StyleBold, "  "+line)
		case i-1 == at:
			lines[i] = t.styled(cli.StyleReverse, runewidth.FillRight("> "+line, t.width))
		case rows[i-1].trouble:
			lines[i] = t.styled(cli.StyleRed, "  "+line)
		default:
			lines[i] = t.styled("", "  "+line)
		}
	}
	return lines
}

// dropColumnsToFit leaves out the least important columns until the table fits a width, so that names and numbers are
// not cut.
func dropColumnsToFit(cells [][]string, width int) [][]string {
	for _, name := range []string{"ADDRESS", "BYTES", "WRITES", "SIZE", "STREAMS", "ACK", "LEADS", "MEMBERS", "READERS"} {
		needed := -cli.ColumnGap
		for _, w := range cli.ColumnWidths(cells) {
			needed += w + cli.ColumnGap
		}
		if column := slices.Index(cells[0], name); column >= 0 && needed > width {
			for i := range cells {
				cells[i] = slices.Delete(cells[i], column, column+1)
			}
		}
	}
	return cells
}
