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

// These limits prevent a client from filling a disk with log lines. In each logPeriod, the log has the first logFirst lines of the same
// message, and then one in logThereafter. In total it has at most logRate error lines a second, and logRate other lines.
const (
	logPeriod     = 10 * time.Second
	logFirst      = 20
	logThereafter = 1000
	logRate       = 500
	logTally      = int64(time.Minute) // how often the log says how many were left out
)

// logger writes to stderr: text for people, json for programs. The level can be changed.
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
		cfg.EncodeTime = func(t time.Time, to zapcore.PrimitiveArrayEncoder) { to.AppendString(t.UTC().Format(cli.TimeLayout)) }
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
	return zap.New(bounded(zapcore.NewCore(enc, &lines{out: a.Err, dropped: &f.dropped}, at), f)), at, nil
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
	logQueue   = 1024        // lines that may wait to be written
	logPatient = time.Second // how long Sync waits for these lines
)

// lines writes log lines on its own goroutine. So an event loop that logs never waits for a stopped terminal or a full pipe. If too many
// lines wait, Write drops and counts the new ones.
type lines struct {
	out     io.Writer
	dropped *atomic.Int64

	mu    sync.Mutex // guards what follows
	queue [][]byte
	done  chan struct{} // closed when all is written; nil: it is
}

// Write takes one line.
func (l *lines) Write(b []byte) (int, error) {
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

func (l *lines) write() {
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
			_, _ = l.out.Write(line) // nobody could be told
		}
	}
}

// Sync waits until all lines are written, at most for logPatient.
func (l *lines) Sync() error {
	l.mu.Lock()
	done := l.done
	l.mu.Unlock()
	if done == nil {
		return nil
	}
	select {
	case <-done:
	case <-time.After(logPatient):
	}
	return nil
}

// bounded writes to core what the limits leave, and counts the rest.
func bounded(core zapcore.Core, f *flood) zapcore.Core {
	sampled := zapcore.NewSamplerWithOptions(&floodCore{core, f}, logPeriod, logFirst, logThereafter,
		zapcore.SamplerHook(func(_ zapcore.Entry, d zapcore.SamplingDecision) {
			if d&zapcore.LogDropped != 0 {
				f.dropped.Add(1)
			}
		}))
	return sampled
}

// flood counts what was written and left out.
type flood struct {
	dropped atomic.Int64
	told    atomic.Int64    // when dropped was last told, in ns
	second  [2]atomic.Int64 // that lines counts, of errors and of what is less
	lines   [2]atomic.Int64
}

// floodCore lets logRate lines a second through: messages that differ from one another are no way around the sampler.
type floodCore struct {
	zapcore.Core
	flood *flood
}

func (c *floodCore) With(fields []zapcore.Field) zapcore.Core {
	return &floodCore{c.Core.With(fields), c.flood}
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
	if told, now := f.told.Load(), e.Time.UnixNano(); now-told >= logTally && f.told.CompareAndSwap(told, now) {
		if n := f.dropped.Swap(0); n > 0 {
			_ = c.Write(zapcore.Entry{Level: zapcore.WarnLevel, Time: e.Time, Message: "log lines were dropped: there were too many, or nothing read them"},
				[]zapcore.Field{zap.Int64("lines", n)})
		}
	}
	return ce.AddCore(e, c)
}
