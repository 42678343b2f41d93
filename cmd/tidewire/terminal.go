package main

import (
	"bytes"
	"crypto/rand"
	"io"
	"strings"
	"sync"

	"github.com/tidewire/tidewire/internal/prose"
)

// safeOutput is the writer through which commands print. It escapes control characters, except newline and tab, so that no text of a
// user or a node can command a terminal. It does so for pipes too, because they often end at a terminal. Each write must consist of whole
// characters.
//
// It also remembers the last failed write, so that commands need not check every write.
type safeOutput struct {
	w     io.Writer
	exact bool // escape nothing; see app.exactIfPiped

	mu  sync.Mutex // guards err
	err error
}

func (o *safeOutput) Write(b []byte) (int, error) {
	text := b
	if !o.exact {
		if text = prose.PrintableLines(b); bytes.Contains(text, styleMark) {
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

func (o *safeOutput) failed() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.err
}

// exactIfPiped is for commands whose purpose is the bytes of keys and values. After it, a pipe or a file at standard output gets these
// bytes unchanged, except in the wide format, which is for people. Call it before the first write.
func (a *app) exactIfPiped() {
	if out, ok := a.out.(*safeOutput); ok {
		out.exact = a.width == 0 && a.format != formatWide
	}
}

// unescaped returns the writer behind w, for code that needs the file or that moves the cursor. Such code escapes users' text itself.
func unescaped(w io.Writer) io.Writer {
	if out, ok := w.(*safeOutput); ok {
		return out.w
	}
	return w
}

// Attributes of text on a terminal.
const (
	styleBold    = "1"
	styleReverse = "7"
	styleRed     = "31"
	styleYellow  = "33"
	styleBlue    = "34"
	styleMagenta = "35"
)

// styleMark stands for ESC [ until a safeOutput writes it. It is random, so that no user's text can contain it.
var styleMark = []byte(rand.Text())

// paint gives text an attribute when a safeOutput writes it.
func paint(style, text string) string {
	return string(styleMark) + style + "m" + text + string(styleMark) + "0m"
}

// unpaint undoes paint. style is empty if s is not painted.
func unpaint(s string) (style, text string) {
	rest, painted := strings.CutPrefix(s, string(styleMark))
	if !painted {
		return "", s
	}
	style, text, _ = strings.Cut(rest, "m")
	return style, strings.TrimSuffix(text, string(styleMark)+"0m")
}

// red is s in red on standard error.
func (a *app) red(s string) string {
	if !a.color {
		return s
	}
	return paint(styleRed, s)
}

// bad is s in red on standard output.
func (a *app) bad(s string) string {
	if !a.outColor {
		return s
	}
	return paint(styleRed, s)
}
