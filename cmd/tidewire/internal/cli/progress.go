package cli

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/vbauerster/mpb/v8"
	"github.com/vbauerster/mpb/v8/decor"

	"github.com/tidewire/tidewire/internal/text/prose"
)

const (
	barInterval  = 100 * time.Millisecond // between two updates of the bar
	LineInterval = 5 * time.Second        // between two progress lines
	noEstimate   = 3 * time.Second        // before this, the rate says too little to estimate the remaining time
	barDelay     = time.Second            // an operation that ends sooner gets no bar
)

// barFlags are --progress and --no-progress.
type barFlags struct{ always, never bool }

// ProgressFlags adds --progress and --no-progress to c.
func (a *App) ProgressFlags(c *cobra.Command) {
	c.Flags().BoolVar(&a.bars.always, "progress",
		false, "print the progress to stderr every 5 s, even if the total is not known")
	c.Flags().BoolVar(&a.bars.never, "no-progress", false, "do not show the progress")
	c.MarkFlagsMutuallyExclusive("progress", "no-progress")
}

// Progress shows the progress of an operation on stderr: as a bar on a terminal, and otherwise as a line every 5 s.
// A nil Progress does nothing.
type Progress struct {
	all  *mpb.Progress
	bar  *mpb.Bar
	quit chan struct{}
	done chan struct{}
}

// Progress starts showing the progress of a long operation. look returns how much is done, as a number and as text.
// total is 0 if it is not known. In that case, and without a terminal, lines are printed only with --progress,
// because a pipe may stay open for days.
func (a *App) Progress(verb string, total int64, look func() (done int64, text string)) *Progress {
	mayRunForever := !a.Terminal && total == 0
	if a.bars.never || (mayRunForever && !a.bars.always) {
		return nil
	}
	p := &Progress{quit: make(chan struct{}), done: make(chan struct{})}
	began := time.Now()
	words := func() string {
		done, text := look()
		return text + timeText(done, total, time.Since(began))
	}
	if !a.Terminal || a.bars.always {
		go p.every(LineInterval, func() { fmt.Fprintf(a.Err, "%s %s%s\n", verb, percentText(look, total), words()) })
		return p
	}
	verb = prose.Printable(verb) // the bar moves the cursor, so it bypasses SafeOutput
	text := decor.Any(func(decor.Statistics) string { return "  " + prose.Printable(words()) })
	go p.every(barInterval, func() {
		switch {
		case p.bar == nil && time.Since(began) < barDelay:
			return
		case p.bar == nil:
			p.draw(a, verb, total, text)
		}
		if done, _ := look(); total > 0 {
			p.bar.SetCurrent(min(done, total-1)) // only Stop ends the bar
		}
	})
	return p
}

// draw creates the bar. If total is not known, it shows only the verb and the text.
func (p *Progress) draw(a *App, verb string, total int64, text decor.Decorator) {
	p.all = mpb.New(mpb.WithOutput(Unescaped(a.Err)), mpb.WithWidth(30), mpb.WithRefreshRate(120*time.Millisecond))
	if total > 0 {
		p.bar = p.all.New(total, mpb.BarStyle().Lbound("[").Filler("=").Tip(">").Padding(" ").Rbound("]"),
			mpb.BarRemoveOnComplete(), mpb.PrependDecorators(decor.Name(verb+" "), decor.Percentage(decor.WC{W: 5})),
			mpb.AppendDecorators(text))
	} else {
		p.bar = p.all.New(0, mpb.NopStyle(),
			mpb.BarRemoveOnComplete(), mpb.PrependDecorators(decor.Name(verb)), mpb.AppendDecorators(text))
	}
}

// percentText returns how much of total is done, in percent. It is empty if total is not known.
func percentText(look func() (int64, string), total int64) string {
	if total <= 0 {
		return ""
	}
	done, _ := look()
	return fmt.Sprintf("%d %%, ", 100*min(done, total)/total)
}

// timeText returns the elapsed time, and an estimate of the remaining time if one is possible.
func timeText(done, total int64, took time.Duration) string {
	s := ", " + took.Round(time.Second).String()
	if done > 0 && done < total && took >= noEstimate {
		left := time.Duration(float64(took) * float64(total-done) / float64(done))
		s += ", " + left.Round(time.Second).String() + " left"
	}
	return s
}

// every calls f at each interval, until Stop.
func (p *Progress) every(interval time.Duration, f func()) {
	defer close(p.done)
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		select {
		case <-p.quit:
			return
		case <-tick.C:
			f()
		}
	}
}

// Stop ends the updates and removes the bar, so that the next output takes its place.
func (p *Progress) Stop() {
	if p == nil {
		return
	}
	close(p.quit)
	<-p.done
	if p.bar != nil {
		p.bar.Abort(true)
		p.all.Wait()
	}
}
