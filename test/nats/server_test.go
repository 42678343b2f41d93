package accept

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// servers are processes that the tests have started.
type servers struct {
	dir     string
	stopped []func()
}

// startServer starts the server that ACCEPT_SERVER names, or build/tidewire: one node, or as many as ACCEPT_NODES says. It returns the address of the
// last one.
func startServer() (url string, stop func(), err error) {
	binary := os.Getenv("ACCEPT_SERVER")
	if binary == "" {
		binary = "../../build/tidewire"
	}
	count := 1
	if n := os.Getenv("ACCEPT_NODES"); n != "" {
		if _, err := fmt.Sscan(n, &count); err != nil {
			return "", nil, fmt.Errorf("ACCEPT_NODES is %q, and not a number", n)
		}
	}
	s := new(servers)
	if s.dir, err = os.MkdirTemp("", "accept"); err != nil {
		return "", nil, err
	}
	var first, address string
	for i := range count {
		if address, err = free(); err != nil {
			break
		}
		var args []string
		if strings.Contains(filepath.Base(binary), "nats") {
			_, port, _ := net.SplitHostPort(address)
			args = []string{"-js", "-sd", s.dir, "-a", "127.0.0.1", "-p", port}
		} else {
			var own string
			if own, err = free(); err != nil {
				break
			}
			args = []string{"server", "--data", filepath.Join(s.dir, fmt.Sprint("node", i+1)), "--listen", own, "--nats-listen", address}
			if i > 0 {
				args = append(args, "--join", first)
			} else {
				first = own
			}
		}
		if err = s.start(binary, args, address); err != nil {
			break
		}
	}
	if err != nil {
		s.stop()
		return "", nil, err
	}
	return "nats://" + address, s.stop, nil
}

// free returns an address on which nobody listens.
func free() (string, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	return l.Addr().String(), l.Close()
}

// start starts a process, and waits until it listens.
func (s *servers) start(binary string, args []string, address string) error {
	log, err := os.Create(filepath.Join(s.dir, fmt.Sprint("log", len(s.stopped)+1)))
	if err != nil {
		return err
	}
	server := exec.Command(binary, args...)
	server.Stderr = log
	server.Env = append(os.Environ(), "TIDEWIRE_CLUSTER_SECRET=only for the tests of one machine")
	if err := server.Start(); err != nil {
		return fmt.Errorf("%w: `make build` makes it", err)
	}
	ended := make(chan struct{})
	go func() { _ = server.Wait(); close(ended) }()
	s.stopped = append(s.stopped, func() {
		_ = server.Process.Signal(syscall.SIGTERM)
		<-ended
		_ = log.Close()
	})
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if c, err := net.Dial("tcp", address); err == nil {
			return c.Close()
		}
		select {
		case <-ended:
			said, _ := os.ReadFile(log.Name())
			return errors.Join(fmt.Errorf("%s has ended", binary), errors.New(string(said)))
		default:
		}
	}
	return fmt.Errorf("%s does not listen at %s", binary, address)
}

func (s *servers) stop() {
	for i := len(s.stopped) - 1; i >= 0; i-- {
		s.stopped[i]()
	}
	_ = os.RemoveAll(s.dir)
}
