package cli

import (
	"bytes"
	"crypto/rand"
	"io"
	"strings"
	"sync"

	"github.com/tidewire/tidewire/internal/text/prose"
)

// SafeOutput is the writer through which commands print. It escapes control characters, except newline and tab, so
// that text from a user or a node cannot control the terminal. It does so for pipes too, because they often end at
// a terminal. A write must not split a character.
//
// It also remembers the last failed write, so that commands need not check every write.
type SafeOutput struct {
	w     io.Writer
	exact bool // escape nothing; see App.ExactIfPiped

	mu  sync.Mutex // guards err
	err error
}

func (o *SafeOutput) Write(b []byte) (int, error) {
	text := b
	if !o.exact {
		text = prose.PrintableLines(b)
		if bytes.Contains(text, styleMark) {
			text = bytes.ReplaceAll(text, styleMark, []byte("\x1b["))
		}
	}
	n, err := o.w.Write(text)
	if err == nil {
		return len(b), nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.err = err
	return min(n, len(b)), err
}

// Failed returns the error of the last failed write, or nil.
func (o *SafeOutput) Failed() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.err
}

// ExactIfPiped turns escaping off if stdout is a pipe or a file, except in the wide format, which is for people. It
// is for commands that must output the exact bytes of keys and values. Call it before the first write.
func (a *App) ExactIfPiped() {
	if out, ok := a.Out.(*SafeOutput); ok {
		out.exact = a.Width == 0 && a.Format != FormatWide
	}
}

// Unescaped returns the writer that a SafeOutput wraps, or else w. It is for code that needs the file or moves the
// cursor. Such code must escape users' text itself.
func Unescaped(w io.Writer) io.Writer {
	if out, ok := w.(*SafeOutput); ok {
		return out.w
	}
	return w
}

// Attributes of text on a terminal.
const (
	StyleBold    = "1"
	StyleReverse = "7"
	StyleRed     = "31"
	StyleYellow  = "33"
	StyleBlue    = "34"
	StyleMagenta = "35"
)

// styleMark stands for ESC [ until a SafeOutput writes it. It is random, so that no user's text can contain it.
var styleMark = []byte(rand.Text())

// Paint gives text an attribute when a SafeOutput writes it.
func Paint(style, text string) string {
	return string(styleMark) + style + "m" + text + string(styleMark) + "0m"
}

// unpaint undoes Paint. style is empty if s is not painted.
func unpaint(s string) (style, text string) {
	rest, painted := strings.CutPrefix(s, string(styleMark))
	if !painted {
		return "", s
	}
	style, text, _ = strings.Cut(rest, "m")
	return style, strings.TrimSuffix(text, string(styleMark)+"0m")
}

// Red returns s in red for standard error, if that has colours.
func (a *App) Red(s string) string {
	if !a.Color {
		return s
	}
	return Paint(StyleRed, s)
}

// Bad returns s in red for standard output, if that has colours.
func (a *App) Bad(s string) string {
	if !a.OutColor {
		return s
	}
	return Paint(StyleRed, s)
}

// EscapeOutput wraps stdout and stderr in a SafeOutput each. The function that it returns reports a failed write to
// stdout.
func (a *App) EscapeOutput() (failed func() error) {
	out := &SafeOutput{w: a.Out}
	a.Out = out
	a.Err = &SafeOutput{w: a.Err}
	return out.Failed
}
