package cli

import (
	"context"
	"io"
	"log"
	"net"
	"net/http/httptrace"
	"runtime"
	"strings"
	"testing"
)

// A node at its connection limit refuses before it is asked. net/http must not log that.
func TestGetIsQuietAboutEarlyRefusal(t *testing.T) {
	var logged strings.Builder
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	refuse := func(httptrace.GotConnInfo) { // it runs before the request is written
		conn, err := l.Accept()
		if err != nil {
			t.Error(err)
			return
		}
		defer conn.Close()
		_, _ = io.WriteString(conn, "too many connections")
		runtime.Gosched()
	}
	ctx := httptrace.WithClientTrace(context.Background(), &httptrace.ClientTrace{GotConn: refuse})
	for range 200 { // the reader of net/http races with the request
		if _, _, err := (*Proof)(nil).Get(ctx, l.Addr().String(), "/readyz"); err == nil {
			t.Fatal("no error")
		}
	}
	if line, _, _ := strings.Cut(logged.String(), "\n"); line != "" {
		t.Error(line)
	}
}
