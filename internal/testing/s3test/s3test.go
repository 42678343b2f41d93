// Package s3test runs an S3 server inside of a test. It keeps its objects in memory, does not check secrets, and fails
// when a test wants it to. deploy/objects/test.sh runs the same calls on a server that checks them.
package s3test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"sync/atomic"
	"testing"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
)

// Server is an S3 server on the loopback interface.
type Server struct {
	// URL is the address of a bucket, for objects.Open.
	URL string
	// Endpoint is the address of the server, such as http://127.0.0.1:1234.
	Endpoint string

	fault atomic.Pointer[Fault]
}

// Fault answers a request instead of the server. It returns false to let the server answer.
type Fault func(w http.ResponseWriter, r *http.Request) bool

// New starts a server with a bucket. It ends with the test. If the process has no credentials for S3, it gets some.
func New(t testing.TB) *Server {
	t.Helper()
	if os.Getenv("AWS_ACCESS_KEY_ID") == "" {
		os.Setenv("AWS_ACCESS_KEY_ID", "tidewire")
		os.Setenv("AWS_SECRET_ACCESS_KEY", "only for tests")
	}
	backend := s3mem.New()
	if err := backend.CreateBucket("tidewire"); err != nil {
		t.Fatal(err)
	}
	s := &Server{}
	bucket := gofakes3.New(backend).Server()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if fault := s.fault.Load(); fault != nil && (*fault)(w, r) {
			return
		}
		bucket.ServeHTTP(w, r)
	}))
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	s.Endpoint = server.URL
	s.URL = fmt.Sprintf("s3://tidewire/some/prefix?endpoint=%s", s.Endpoint)
	return s
}

// SetFault has f see each request from now on. nil ends that.
func (s *Server) SetFault(f Fault) {
	if f == nil {
		s.fault.Store(nil)
		return
	}
	s.fault.Store(&f)
}

// Answer writes an error as S3 does.
func Answer(w http.ResponseWriter, status int, code string) bool {
	w.Header().Set("Content-Type", "application/xml")
	w.WriteHeader(status)
	fmt.Fprintf(w, "<?xml version=\"1.0\"?><Error><Code>%s</Code><Message>%s</Message></Error>", code, code)
	return true
}
