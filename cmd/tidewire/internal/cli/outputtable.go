package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mattn/go-runewidth"

	"github.com/tidewire/tidewire/internal/text/prose"
)

const (
	// ColumnGap is the number of spaces between two columns.
	ColumnGap = 2
	// columnMin is the width below which no column is truncated.
	columnMin = 8
)

// Table writes rows in columns. On a terminal, it truncates the widest columns until the rows fit. Other outputs
// get the full text.
func (a *App) Table(rows [][]string) { a.Columns(rows, false) }

// Headed writes a table as Table does, with the first row as its header.
func (a *App) Headed(rows [][]string) { a.Columns(rows, true) }

// Uncut writes a table with a header, and truncates nothing, even if the terminal then wraps its lines.
func (a *App) Uncut(rows [][]string) {
	defer func(width int) { a.Width = width }(a.Width)
	a.Width = 0
	a.Headed(rows)
}

// Columns writes rows as Table describes. With head, the first row is bold if the output has colours.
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

// ColumnWidths returns the width of the widest cell in each column, in terminal cells.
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

// narrow reduces the widest columns until the table fits into the width total, or no column exceeds columnMin.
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

// Details writes rows of a name and a value. A value that does not fit the terminal continues on the next lines.
func (a *App) Details(rows [][]string) {
	if a.Width > 0 {
		rows = wrapValues(rows, a.Width)
	}
	a.Table(rows)
}

// wrapValues splits each value at spaces into rows that fit the width total. Only the first row has the name.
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
