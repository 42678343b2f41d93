package brokertest

import (
	"fmt"
	"strings"
	"sync"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// logLines is how many entries of the log a failed test shows at most.
const logLines = 200

// logTail keeps the last entries that the nodes have logged. It does not know the test, so logging is safe after the
// test has ended.
type logTail struct {
	mu      sync.Mutex
	lines   []string
	dropped int
}

func (l *logTail) logger() *zap.Logger {
	format := zap.NewDevelopmentEncoderConfig()
	format.EncodeTime = zapcore.TimeEncoderOfLayout("15:04:05.000")
	return zap.New(zapcore.NewCore(zapcore.NewConsoleEncoder(format), zapcore.AddSync(l), zap.InfoLevel))
}

// Write takes one entry.
func (l *logTail) Write(entry []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, string(entry))
	if len(l.lines) > logLines {
		l.lines = l.lines[1:]
		l.dropped++
	}
	return len(entry), nil
}

func (l *logTail) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	title := "the log of the nodes"
	if l.dropped > 0 {
		title += fmt.Sprintf(", without its first %d entries", l.dropped)
	}
	return title + ":\n" + strings.Join(l.lines, "")
}
