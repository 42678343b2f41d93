package main

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/nats-io/nats.go"
)

func TestRunContinuesAfterFailedCase(t *testing.T) {
	dir := t.TempDir()
	binaries["tidewire"] = filepath.Join(dir, "missing")
	defer delete(binaries, "tidewire")
	in := &runner{dir: dir, rounds: 1, quick: true, showStatus: func(string) {}, printLine: func(string) {}}
	entries := []Entry{{System: "tidewire"}}
	cases := []*Case{{Name: "first", Metric: throughput, Entries: entries}, {Name: "second", Metric: throughput, Entries: entries}}
	failed := in.measureAll(t.Context(), cases, new(Report), dir)
	written, err := os.ReadFile(filepath.Join(dir, "results.txt"))
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"first on tidewire", "second on tidewire"} {
		if !strings.Contains(fmt.Sprint(failed), want) || !strings.Contains(string(written), want) {
			t.Errorf("%q is missing in the error %q, or in the results:\n%s", want, failed, written)
		}
	}
}

// electing is a NATS server that ignores the first request, and answers the others with the leader of a stream.
type electing struct{}

func (electing) InProcessConn() (net.Conn, error) {
	conn, client := net.Pipe()
	go func() {
		const info = `{"cluster":{"leader":"second"}}`
		fmt.Fprint(conn, "INFO {\"max_payload\":1024}\r\n")
		requests := 0
		for lines := bufio.NewScanner(conn); lines.Scan(); {
			switch words := strings.Split(lines.Text(), " "); words[0] {
			case "PING":
				fmt.Fprint(conn, "PONG\r\n")
			case "PUB":
				if requests++; requests > 1 {
					fmt.Fprintf(conn, "MSG %s 1 %d\r\n%s\r\n", words[2], len(info), info)
				}
			}
		}
	}()
	return client, nil
}

func TestLeaderRepeatsUnansweredRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nc, err := nats.Connect("", nats.InProcessServer(electing{}))
		if err != nil {
			t.Fatal(err)
		}
		defer nc.Close()
		if leader, err := new(jetStream).leader(t.Context(), nc); leader != "second" || err != nil {
			t.Errorf("leader %q, %v", leader, err)
		}
	})
}
