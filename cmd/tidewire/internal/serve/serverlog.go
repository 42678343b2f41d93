package serve

import (
	"bytes"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
)

// These limits prevent a client from filling a disk with log lines. In each logPeriod, the log has the first logFirst
// lines of the same message, and then one in logThereafter. In total it has at most logRate error lines a second, and
// logRate other lines.
const (
	logPeriod     = 10 * time.Second
	logFirst      = 20
	logThereafter = 1000
	logRate       = 500
	logTally      = int64(time.Minute) // how often the log says how many were left out
)

// logger returns the node's logger, which writes to stderr as text or JSON, and its level, which can be changed.
func logger(a *cli.App, level, format string) (*zap.Logger, zap.AtomicLevel, error) {
	at := zap.NewAtomicLevel()
	var l zapcore.Level
	if err := l.Set(level); err != nil || l > zapcore.ErrorLevel {
		return nil, at, fmt.Errorf("--log-level %q is not debug, info, warn or error", level)
	}
	at.SetLevel(l)
	cfg := zap.NewProductionEncoderConfig()
	cfg.EncodeDuration = zapcore.StringDurationEncoder
	var enc zapcore.Encoder
	switch format {
	case "text":
		cfg.ConsoleSeparator = "  "
		cfg.EncodeTime = func(t time.Time, to zapcore.PrimitiveArrayEncoder) {
			to.AppendString(t.UTC().Format(cli.TimeLayout))
		}
		cfg.EncodeLevel = zapcore.LowercaseLevelEncoder
		if a.Color {
			cfg.EncodeLevel = paintLevel
		}
		enc = zapcore.NewConsoleEncoder(cfg)
	case "json":
		cfg.EncodeTime = zapcore.RFC3339NanoTimeEncoder
		enc = zapcore.NewJSONEncoder(cfg)
	default:
		return nil, at, fmt.Errorf("--log-format %q is not text or json", format)
	}
	f := &flood{}
	return zap.New(rateLimited(zapcore.NewCore(enc, &lineWriter{out: a.Err, dropped: &f.dropped}, at), f)), at, nil
}

func paintLevel(l zapcore.Level, to zapcore.PrimitiveArrayEncoder) {
	style := cli.StyleRed
	switch l {
	case zapcore.DebugLevel:
		style = cli.StyleMagenta
	case zapcore.InfoLevel:
		style = cli.StyleBlue
	case zapcore.WarnLevel:
		style = cli.StyleYellow
	}
	to.AppendString(cli.Paint(style, l.String()))
}

const (
	logQueue       = 1024        // lines that may wait to be written
	logSyncTimeout = time.Second // how long Sync waits for these lines
)

// lineWriter writes log lines on its own goroutine. So an event loop that logs never waits for a stopped terminal or a
// full pipe. If too many lines wait, Write drops and counts the new ones.
type lineWriter struct {
	out     io.Writer
	dropped *atomic.Int64

	mu    sync.Mutex // guards the fields below
	queue [][]byte
	done  chan struct{} // closed when the queue is written; nil if no goroutine is writing
}

// Write queues one line.
func (l *lineWriter) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.queue) >= logQueue {
		l.dropped.Add(1)
		return len(b), nil
	}
	l.queue = append(l.queue, bytes.Clone(b))
	if l.done == nil {
		l.done = make(chan struct{})
		go l.write()
	}
	return len(b), nil
}

func (l *lineWriter) write() {
	for {
		l.mu.Lock()
		queue := l.queue
		l.queue = nil
		if len(queue) == 0 {
			close(l.done)
			l.done = nil
			l.mu.Unlock()
			return
		}
		l.mu.Unlock()
		for _, line := range queue {
			_, _ = l.out.Write(line) // there is no other place to report the error
		}
	}
}

// Sync waits until all lines are written, at most for logSyncTimeout.
func (l *lineWriter) Sync() error {
	l.mu.Lock()
	done := l.done
	l.mu.Unlock()
	if done == nil {
		return nil
	}
	select {
	case <-done:
	case <-time.After(logSyncTimeout):
	}
	return nil
}

// rateLimited wraps core in the limits on log lines. f counts the lines that they drop.
func rateLimited(core zapcore.Core, f *flood) zapcore.Core {
	sampled := zapcore.NewSamplerWithOptions(&floodCore{Core: core, flood: f}, logPeriod, logFirst, logThereafter,
		zapcore.SamplerHook(func(_ zapcore.Entry, d zapcore.SamplingDecision) {
			if d&zapcore.LogDropped != 0 {
				f.dropped.Add(1)
			}
		}))
	return sampled
}

// flood counts the log lines that were written and dropped.
type flood struct {
	dropped  atomic.Int64
	reported atomic.Int64    // when dropped was last reported, in Unix ns
	second   [2]atomic.Int64 // the Unix second that lines counts; index 1 is for errors, 0 for lower levels
	lines    [2]atomic.Int64 // the lines in that second
}

// floodCore lets at most logRate lines a second through. The sampler alone is not enough, because it limits only
// repeats of the same message.
type floodCore struct {
	zapcore.Core
	flood *flood
}

func (c *floodCore) With(fields []zapcore.Field) zapcore.Core {
	return &floodCore{Core: c.Core.With(fields), flood: c.flood}
}

func (c *floodCore) Check(e zapcore.Entry, ce *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if !c.Enabled(e.Level) {
		return ce
	}
	f := c.flood
	class := 0
	if e.Level >= zapcore.ErrorLevel {
		class = 1
	}
	if now := e.Time.Unix(); f.second[class].Swap(now) != now {
		f.lines[class].Store(0)
	}
	if f.lines[class].Add(1) > logRate {
		f.dropped.Add(1)
		return ce
	}
	last, now := f.reported.Load(), e.Time.UnixNano()
	if now-last >= logTally && f.reported.CompareAndSwap(last, now) {
		if n := f.dropped.Swap(0); n > 0 {
			_ = c.Write(zapcore.Entry{
				Level:   zapcore.WarnLevel,
				Time:    e.Time,
				Message: "log lines were dropped: there were too many, or nothing read them",
			},
				[]zapcore.Field{zap.Int64("lines", n)})
		}
	}
	return ce.AddCore(e, c)
}
