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
	barInterval  = 100 * time.Millisecond
	LineInterval = 5 * time.Second
	noEstimate   = 3 * time.Second // so long the pace says little about what is left
	barPatience  = time.Second     // what is over sooner needs no bar
)

// barFlags are --progress and --no-progress.
type barFlags struct{ always, never bool }

// ProgressFlags gives c the flags of work that may take long.
func (a *App) ProgressFlags(c *cobra.Command) {
	c.Flags().BoolVar(&a.bars.always, "progress", false, "print the progress to stderr every 5 s, even if the total is not known")
	c.Flags().BoolVar(&a.bars.never, "no-progress", false, "do not show the progress")
	c.MarkFlagsMutuallyExclusive("progress", "no-progress")
}

// Progress is a bar on a terminal, and a line every 5 s elsewhere; a nil one does nothing.
type Progress struct {
	all  *mpb.Progress
	bar  *mpb.Bar
	quit chan struct{}
	done chan struct{}
}

// Progress shows the progress of a long operation. look returns how much is done, as a number and as text. total is 0 if it is not known.
// Without a terminal, progress then prints lines only with --progress, because a pipe may stay open for days.
func (a *App) Progress(verb string, total int64, look func() (done int64, text string)) *Progress {
	if a.bars.never || !a.Terminal && total == 0 && !a.bars.always {
		return nil
	}
	p := &Progress{quit: make(chan struct{}), done: make(chan struct{})}
	began := time.Now()
	words := func() string {
		done, text := look()
		return text + pace(done, total, time.Since(began))
	}
	if !a.Terminal || a.bars.always {
		go p.every(LineInterval, func() { fmt.Fprintf(a.Err, "%s %s%s\n", verb, share(look, total), words()) })
		return p
	}
	verb = prose.Printable(verb) // the bar moves the cursor, so it passes no SafeOutput
	text := decor.Any(func(decor.Statistics) string { return "  " + prose.Printable(words()) })
	go p.every(barInterval, func() {
		switch {
		case p.bar == nil && time.Since(began) < barPatience:
			return
		case p.bar == nil:
			p.draw(a, verb, total, text)
		}
		if done, _ := look(); total > 0 {
			p.bar.SetCurrent(min(done, total-1)) // the end is said by stop
		}
	})
	return p
}

// draw begins the bar.
func (p *Progress) draw(a *App, verb string, total int64, text decor.Decorator) {
	p.all = mpb.New(mpb.WithOutput(Unescaped(a.Err)), mpb.WithWidth(30), mpb.WithRefreshRate(120*time.Millisecond))
	if total > 0 {
		p.bar = p.all.New(total, mpb.BarStyle().Lbound("[").Filler("=").Tip(">").Padding(" ").Rbound("]"),
			mpb.BarRemoveOnComplete(), mpb.PrependDecorators(decor.Name(verb+" "), decor.Percentage(decor.WC{W: 5})),
			mpb.AppendDecorators(text))
	} else {
		p.bar = p.all.New(0, mpb.NopStyle(), mpb.BarRemoveOnComplete(), mpb.PrependDecorators(decor.Name(verb)), mpb.AppendDecorators(text))
	}
}

// share is how much of all is done, in percent; empty if nobody knows.
func share(look func() (int64, string), total int64) string {
	if total <= 0 {
		return ""
	}
	done, _ := look()
	return fmt.Sprintf("%d %%, ", 100*min(done, total)/total)
}

// pace is the time taken and what is left at this pace.
func pace(done, total int64, took time.Duration) string {
	s := ", " + took.Round(time.Second).String()
	if done > 0 && done < total && took >= noEstimate {
		left := time.Duration(float64(took) * float64(total-done) / float64(done))
		s += ", " + left.Round(time.Second).String() + " left"
	}
	return s
}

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

// Stop takes the bar away, so that what is printed next stands in its place.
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
