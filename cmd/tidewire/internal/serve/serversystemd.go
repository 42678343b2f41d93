package serve

import (
	"fmt"
	"net"
	"strings"

	"go.uber.org/zap"
	"golang.org/x/sys/unix"
)

// supervisor reports the state of the process to systemd, or another program that supports sd_notify(3).
type supervisor struct {
	address string // NOTIFY_SOCKET: a path, or @ and an abstract name; empty: there is no supervisor
	log     *zap.Logger
}

// send reports one state. If that fails, send only logs a warning.
func (s *supervisor) send(state string) {
	if s.address == "" {
		return
	}
	c, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: strings.TrimSpace(s.address), Net: "unixgram"})
	if err == nil {
		_, err = c.Write([]byte(state))
		c.Close()
	}
	if err != nil {
		s.log.Warn("the supervisor could not be told", zap.String("state", state), zap.Error(err))
	}
}

// reloading reports that a reload begins. Type=notify-reload requires the monotonic time with it.
func (s *supervisor) reloading() {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		return
	}
	s.send(fmt.Sprintf("RELOADING=1\nMONOTONIC_USEC=%d", now.Nano()/1000))
}
