package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mattn/go-runewidth"

	"github.com/tidewire/tidewire/internal/text/prose"
)

const (
	ColumnGap = 2
	columnMin = 8 // a column is not cut below that
)

// Table writes rows in columns. On a terminal the widest columns are cut until a row fits its width;
// elsewhere nothing is cut.
func (a *App) Table(rows [][]string) { a.Columns(rows, false) }

// Headed is a table whose first row is the head.
func (a *App) Headed(rows [][]string) { a.Columns(rows, true) }

// Uncut is headed for a table of which the user must see every word, even if the terminal wraps its lines.
func (a *App) Uncut(rows [][]string) {
	defer func(width int) { a.Width = width }(a.Width)
	a.Width = 0
	a.Headed(rows)
}

func (a *App) Columns(rows [][]string, head bool) {
	widths := ColumnWidths(rows)
	if a.Width > 0 {
		narrow(widths, a.Width)
	}
	for i, row := range rows {
		var line strings.Builder
		for j, cell := range row {
			style, cell := cellText(cell)
			cell = runewidth.Truncate(cell, widths[j], "…")
			if style != "" {
				line.WriteString(Paint(style, cell))
			} else {
				line.WriteString(cell)
			}
			if j+1 < len(row) {
				line.WriteString(strings.Repeat(" ", widths[j]-runewidth.StringWidth(cell)+ColumnGap))
			}
		}
		text := strings.TrimRight(line.String(), " ")
		if i == 0 && head && a.OutColor {
			text = Paint(StyleBold, text)
		}
		fmt.Fprintln(a.Out, text)
	}
}

// cellText returns a cell as the table shows it. Escapes count toward its width, and a newline must not begin another row.
func cellText(cell string) (style, text string) {
	style, text = unpaint(cell)
	return style, prose.Printable(text)
}

func ColumnWidths(rows [][]string) []int {
	var widths []int
	for _, row := range rows {
		for j, cell := range row {
			if j == len(widths) {
				widths = append(widths, 0)
			}
			_, text := cellText(cell)
			widths[j] = max(widths[j], runewidth.StringWidth(text))
		}
	}
	return widths
}

// narrow takes from the widest columns until all fit total.
func narrow(widths []int, total int) {
	sum := ColumnGap * (len(widths) - 1)
	for _, w := range widths {
		sum += w
	}
	for ; sum > total; sum-- {
		widest := slices.Index(widths, slices.Max(widths))
		if widths[widest] <= columnMin {
			return
		}
		widths[widest]--
	}
}

// Details writes names and values; a value that does not fit the terminal goes on in lines below.
func (a *App) Details(rows [][]string) {
	if a.Width > 0 {
		rows = wrapValues(rows, a.Width)
	}
	a.Columns(rows, false)
}

func wrapValues(rows [][]string, total int) (out [][]string) {
	room := max(total-ColumnWidths(rows)[0]-ColumnGap, 2*columnMin)
	for _, row := range rows {
		name := row[0]
		line := ""
		for word := range strings.FieldsSeq(prose.Printable(row[1])) {
			if line != "" && runewidth.StringWidth(line)+1+runewidth.StringWidth(word) > room {
				out = append(out, []string{name, line})
				name, line = "", ""
			}
			line = strings.TrimPrefix(line+" "+word, " ")
		}
		out = append(out, []string{name, line})
	}
	return out
}
