package records

import (
	"context"
	"errors"
	"io"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
)

// pipe is an output that another process reads: a pipe, or the socket that some shells and runtimes use in its place.
// A write only fills the kernel's buffer, which is lost if that process dies. A nil pipe stands for a file or a terminal,
// where a write is complete when it returns.
//
// One goroutine may write while another one calls taken.
type pipe struct {
	to       io.Writer // the writer whose bytes end up in fd
	fd       int
	isSocket bool

	written atomic.Uint64 // bytes
	writing atomic.Bool   // a write is running, or has failed
}

var errReaderGone = errors.New(
	"the process that reads the output has exited; the records that it has not read are redelivered")

// pipeBehind returns the pipe to which w writes, or nil.
func pipeBehind(w io.Writer) *pipe {
	file, isFile := cli.Unescaped(w).(*os.File)
	if !isFile {
		return nil
	}
	info, err := file.Stat()
	if err != nil || info.Mode()&pipeModes == 0 {
		return nil
	}
	return &pipe{to: w, fd: int(file.Fd()), isSocket: info.Mode()&os.ModeSocket != 0}
}

func (p *pipe) Write(b []byte) (int, error) {
	p.writing.Store(true)
	n, err := p.to.Write(b)
	p.written.Add(uint64(n))
	p.writing.Store(err != nil)
	return n, err
}

// end returns the number of bytes that were written.
func (p *pipe) end() uint64 {
	if p == nil {
		return 0
	}
	return p.written.Load()
}

// taken returns a lower bound for the number of bytes that the other process has read. It also returns an error if
// that process has exited without reading all bytes.
func (p *pipe) taken() (uint64, error) {
	if p == nil {
		return 0, nil
	}
	end := p.end() // first, so that a later write only lowers the result
	closedBefore := p.closed()
	unread, err := p.unread()
	if err != nil {
		return 0, outputFailed(err)
	}
	if p.isSocket {
		// The kernel discards what a closed socket has not read. It then sets an error, which a write may clear.
		events := p.events()
		hasError := events&unix.POLLERR != 0
		if hasError || (events != 0 && p.writing.Load()) {
			return 0, outputFailed(errReaderGone)
		}
	}
	taken := end - min(end, uint64(unread))
	if closedBefore && taken < end {
		return taken, outputFailed(errReaderGone)
	}
	return taken, nil
}

// closed reports whether the other process has closed its end.
func (p *pipe) closed() bool { return p != nil && p.events() != 0 }

// events returns POLLERR or POLLHUP if the other end is closed.
func (p *pipe) events() int16 {
	fds := []unix.PollFd{{Fd: int32(p.fd), Events: unix.POLLOUT}}
	for {
		if _, err := unix.Poll(fds, 0); err != unix.EINTR {
			return fds[0].Revents & (unix.POLLERR | unix.POLLHUP)
		}
	}
}

// No event says that a pipe is empty, so drain polls. It spins for spinTime, and then pauses for an eighth of the
// time that it has waited so far, up to longestPause.
const (
	spinTime     = 50 * time.Microsecond // even the shortest pause would take this long
	longestPause = 20 * time.Millisecond
)

// drain waits until the other process has read everything.
func (p *pipe) drain(ctx context.Context) error {
	if p == nil {
		return nil
	}
	began := time.Now()
	for {
		interrupted := ctx.Err() != nil
		taken, err := p.taken()
		switch {
		case taken == p.end() && err == nil:
			return nil
		case interrupted: // Ctrl-C also ends the other process
			return errInterrupted
		case err != nil:
			return err
		}
		if waited := time.Since(began); waited > spinTime {
			pause := unix.NsecToTimeval(int64(min(waited/8, longestPause)))
			_, _ = unix.Select(0, nil, nil, nil, &pause) // unlike time.Sleep, it can take less than a millisecond
		}
	}
}
