package objects

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testing/s3test"
)

// stores returns a store of each kind. With OBJECTS_TEST_URL it is only the one at this address: deploy/objects/test.sh uses a real server.
func stores(t *testing.T) map[string]Store {
	t.Helper()
	if address := os.Getenv("OBJECTS_TEST_URL"); address != "" {
		return map[string]Store{"url": open(t, address)}
	}
	return map[string]Store{"directory": open(t, filepath.Join(t.TempDir(), "store")), "s3": open(t, s3test.New(t).URL)}
}

func open(t *testing.T, address string) Store {
	t.Helper()
	s, err := Open(address)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func names(t *testing.T, s Store, prefix, after string) []string {
	t.Helper()
	var all []string
	for info, err := range s.List(t.Context(), prefix, after) {
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, info.Name)
	}
	return all
}

func TestStore(t *testing.T) {
	for kind, s := range stores(t) {
		t.Run(kind, func(t *testing.T) {
			ctx := t.Context()
			if err := check(ctx, s); err != nil {
				t.Fatal(err)
			}
			if _, err := s.Get(ctx, "a/b", 0, -1); !errors.Is(err, ErrNotFound) {
				t.Fatalf("Get of nothing: %v", err)
			}
			if err := s.Delete(ctx, "a/b"); err != nil {
				t.Fatalf("Delete of nothing: %v", err)
			}
			data := make([]byte, 3<<20)
			rand.Read(data)
			if err := s.Put(ctx, "a/b", bytes.NewReader(data), int64(len(data))); err != nil {
				t.Fatal(err)
			}
			for _, part := range [][2]int64{{0, -1}, {0, 1}, {0, 10}, {5, 1}, {1 << 20, -1}, {1 << 20, 7000}, {3<<20 - 1, 100}, {3 << 20, 5}, {3 << 20, -1}, {4 << 20, -1}, {7, 0}} {
				r, err := s.Get(ctx, "a/b", part[0], part[1])
				if err != nil {
					t.Fatalf("Get %v: %v", part, err)
				}
				got, err := io.ReadAll(r)
				if err != nil {
					t.Fatalf("read %v: %v", part, err)
				}
				r.Close()
				want := data[min(part[0], int64(len(data))):]
				if part[1] >= 0 {
					want = want[:min(part[1], int64(len(want)))]
				}
				if !bytes.Equal(got, want) {
					t.Fatalf("Get %v: %d bytes, want %d", part, len(got), len(want))
				}
			}
			if err := PutNewBytes(ctx, s, "a/b", []byte("other")); !errors.Is(err, ErrExists) {
				t.Fatalf("PutNew of a taken name: %v", err)
			}
			if err := PutBytes(ctx, s, "a/b", []byte("new")); err != nil {
				t.Fatal(err)
			}
			if b, err := ReadAll(ctx, s, "a/b", 10); string(b) != "new" || err != nil {
				t.Fatalf("%q, %v", b, err)
			}
			if _, err := ReadAll(ctx, s, "a/b", 2); err == nil {
				t.Fatal("ReadAll returned more than its limit")
			}
			if err := PutBytes(ctx, s, "empty", nil); err != nil {
				t.Fatal(err)
			}
			if b, err := ReadAll(ctx, s, "empty", 10); len(b) != 0 || err != nil {
				t.Fatalf("%q, %v", b, err)
			}
			for _, name := range []string{"a/b", "empty", "empty"} {
				if err := s.Delete(ctx, name); err != nil {
					t.Fatal(err)
				}
			}
			if all := names(t, s, "", ""); len(all) > 0 {
				t.Fatalf("left: %v", all)
			}
		})
	}
}

// TestPutNew: of several writers of a name, one succeeds, and its object stays.
func TestPutNew(t *testing.T) {
	for kind, s := range stores(t) {
		t.Run(kind, func(t *testing.T) {
			var won atomic.Int32
			var winner atomic.Value
			var writers sync.WaitGroup
			for n := range 8 {
				writers.Go(func() {
					value := fmt.Sprint("writer ", n)
					err := PutNewBytes(t.Context(), s, "race/x", []byte(value))
					if err == nil {
						won.Add(1)
						winner.Store(value)
					} else if !errors.Is(err, ErrExists) {
						t.Error(err)
					}
				})
			}
			writers.Wait()
			if b, err := ReadAll(t.Context(), s, "race/x", 100); won.Load() != 1 || err != nil || string(b) != winner.Load() {
				t.Fatalf("%d writers succeeded; the object is %q, the winner %v; %v", won.Load(), b, winner.Load(), err)
			}
			if err := s.Delete(t.Context(), "race/x"); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// TestList: names come in byte order, over more than a page of S3, and from the middle.
func TestList(t *testing.T) {
	for kind, s := range stores(t) {
		t.Run(kind, func(t *testing.T) {
			var want []string
			many := 1010 // S3 returns at most 1000 at once
			if kind == "directory" {
				many = 60
			}
			for n := range many {
				want = append(want, fmt.Sprintf("many/%05d", n))
			}
			want = append(want, "a", "a-b/c", "a/b", "a/b-c", "a/b/x", "a0", "many-x", "z/1")
			if kind != "s3" { // a file cannot also be a directory
				want = slices.DeleteFunc(want, func(s string) bool { return s == "a" || s == "a/b" })
			}
			var next atomic.Int32
			var writers sync.WaitGroup
			for range 16 {
				writers.Go(func() {
					for n := int(next.Add(1)) - 1; n < len(want); n = int(next.Add(1)) - 1 {
						if err := PutBytes(t.Context(), s, want[n], []byte("x")); err != nil {
							t.Error(err)
							return
						}
					}
				})
			}
			writers.Wait()
			sorted := slices.Clone(want)
			slices.Sort(sorted)
			for _, from := range [][2]string{{"", ""}, {"many/", ""}, {"many/00", "many/00050"}, {"a/", ""}, {"a", "a/b"}, {"many/", "many/01008"}, {"", "many0"}, {"none", ""}, {"", "zz"}} {
				expected := slices.DeleteFunc(slices.Clone(sorted), func(n string) bool { return !strings.HasPrefix(n, from[0]) || n <= from[1] })
				if got := names(t, s, from[0], from[1]); !slices.Equal(got, expected) {
					t.Errorf("List(%q, %q) returned %d names, want %d", from[0], from[1], len(got), len(expected))
				}
			}
			for range s.List(t.Context(), "", "") {
				break
			}
			for _, name := range want {
				if err := s.Delete(t.Context(), name); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

func TestNames(t *testing.T) {
	for kind, s := range stores(t) {
		for _, name := range []string{"", "/a", "a/", "a//b", "../a", "a/../b", "./a", "a/.b", "a\\b", "a\x00b", "ä", strings.Repeat("x", 901)} {
			if err := PutBytes(t.Context(), s, name, nil); err == nil {
				t.Errorf("%s: Put took the name %q", kind, name)
			}
			if _, err := s.Get(t.Context(), name, 0, -1); err == nil {
				t.Errorf("%s: Get took the name %q", kind, name)
			}
			if err := s.Delete(t.Context(), name); err == nil {
				t.Errorf("%s: Delete took the name %q", kind, name)
			}
		}
	}
}

func TestOpenRefuses(t *testing.T) {
	for address, says := range map[string]string{
		"":                                   "is empty",
		"gs://bucket":                        `no storage of kind "gs"`,
		"file://host/dir":                    "file:///PATH",
		"s3://":                              "not the name of a bucket",
		"s3://my..bucket":                    "not the name of a bucket",
		"s3://-bucket":                       "not the name of a bucket",
		"s3://bucket_/x":                     "not the name of a bucket",
		"s3://bücket":                        "not the name of a bucket",
		"s3://$BUCKET/x":                     "not the name of a bucket",
		"s3://10.0.0.1/bucket":               "endpoint=https://HOST:PORT",
		"s3://" + strings.Repeat("b", 64):    "longer than 63",
		"s3://key:secret@bucket/x":           "must not have credentials",
		"s3://localhost:9000/bucket":         "endpoint=https://HOST:PORT",
		"s3://bucket?endpont=x":              `no option "endpont"`,
		"s3://bucket?endpoint=ftp://x":       "endpoint=https://HOST:PORT",
		"s3://bucket?endpoint=http://x/path": "endpoint=https://HOST:PORT",
		"s3://bucket?role=admin":             "role=instance",
		"s3://bucket/a/../b":                 "cannot be the name",
	} {
		_, err := Open(address)
		if err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("Open(%q): %v; want %q in it", address, err, says)
		}
		if err != nil && strings.Contains(err.Error(), "secret@") {
			t.Errorf("the secret is in the message: %v", err)
		}
	}
}

// TestBucketNames: names that AWS refuses for new buckets still work, because old buckets and other services have them.
func TestBucketNames(t *testing.T) {
	server := s3test.New(t)
	server.SetFault(func(w http.ResponseWriter, _ *http.Request) bool { return s3test.Answer(w, 404, "NoSuchBucket") })
	for _, name := range []string{"abc", "Old_Bucket", "backups.example.org", "1.2.3", "xn--bucket", "b--usw2-az1--x-s3", strings.Repeat("b", 63)} {
		err := check(t.Context(), open(t, "s3://"+name+"?endpoint="+server.Endpoint))
		if err == nil || !strings.Contains(err.Error(), "there is no bucket "+name) {
			t.Errorf("the server was not asked for %s: %v", name, err)
		}
	}
}

// TestWrongSecret: deploy/objects/test.sh runs it with a server that checks secrets.
func TestWrongSecret(t *testing.T) {
	address := os.Getenv("OBJECTS_TEST_URL")
	if address == "" {
		server := s3test.New(t)
		server.SetFault(func(w http.ResponseWriter, _ *http.Request) bool {
			return s3test.Answer(w, 403, "SignatureDoesNotMatch")
		})
		address = server.URL
	}
	t.Setenv("AWS_SECRET_ACCESS_KEY", "wrong")
	if err := check(t.Context(), open(t, address)); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "AWS_SECRET_ACCESS_KEY") {
		t.Fatal(err)
	}
}

// TestDirectoryIsNotMounted: a store does not create the directory above it, which may be the place of a volume.
func TestDirectoryIsNotMounted(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "volume")
	s := open(t, filepath.Join(dir, "store"))
	if err := PutBytes(t.Context(), s, "a", nil); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "mount its volume") {
		t.Fatal(err)
	}
	if _, err := os.Stat(dir); err == nil {
		t.Fatal("Put created the directory of the volume")
	}
}

// quick shortens the time for which s retries.
func quick(s Store, d time.Duration) Store {
	s.(*s3).retryTime = d
	return s
}

// TestS3Answers: each error that a service returns gets a sentence that says what to do.
func TestS3Answers(t *testing.T) {
	server := s3test.New(t)
	s := quick(open(t, server.URL), 0)
	for _, c := range []struct {
		status int
		code   string
		kind   error
		says   string
	}{
		{503, "SlowDown", ErrUnavailable, "too busy"},
		{429, "TooManyRequests", ErrUnavailable, "too busy"},
		{500, "InternalError", ErrUnavailable, "internal error"},
		{403, "AccessDenied", ErrRefused, "allow s3:"},
		{403, "InvalidAccessKeyId", ErrRefused, "AWS_ACCESS_KEY_ID"},
		{403, "SignatureDoesNotMatch", ErrRefused, "AWS_SECRET_ACCESS_KEY"},
		{403, "RequestTimeTooSkewed", ErrRefused, "clock"},
		{400, "AuthorizationHeaderMalformed", ErrRefused, "region="},
		{301, "PermanentRedirect", ErrRefused, "region="},
		{400, "ExpiredToken", ErrRefused, "renew"},
		{404, "NoSuchBucket", ErrRefused, "there is no bucket tidewire"},
		{400, "BadDigest", ErrUnavailable, "did not arrive intact"},
		{418, "Teapot", ErrRefused, "418 Teapot"},
	} {
		server.SetFault(func(w http.ResponseWriter, _ *http.Request) bool { return s3test.Answer(w, c.status, c.code) })
		_, get := s.Get(t.Context(), "a", 0, -1)
		for call, err := range map[string]error{"Check": check(t.Context(), s), "Put": PutBytes(t.Context(), s, "a", []byte("x")), "PutNew": PutNewBytes(t.Context(), s, "a", []byte("x")),
			"Get": get, "Delete": s.Delete(t.Context(), "a")} {
			if !errors.Is(err, c.kind) || !strings.Contains(err.Error(), c.says) || strings.Contains(err.Error(), "\n") {
				t.Errorf("%s answers %s: %v", call, c.code, err)
			}
		}
	}
}

// TestS3IsBusy: a store that throttles for a while costs only time.
func TestS3IsBusy(t *testing.T) {
	server := s3test.New(t)
	s := open(t, server.URL)
	var requests atomic.Int32
	server.SetFault(func(w http.ResponseWriter, r *http.Request) bool {
		return requests.Add(1)%3 != 0 && s3test.Answer(w, 503, "SlowDown")
	})
	if err := PutNewBytes(t.Context(), s, "a", []byte("value")); err != nil {
		t.Fatal(err)
	}
	if b, err := ReadAll(t.Context(), s, "a", 100); string(b) != "value" || err != nil {
		t.Fatalf("%q, %v", b, err)
	}
	if all := names(t, s, "", ""); len(all) != 1 {
		t.Fatal(all)
	}
}

// TestS3FailsHalfWay: a connection that ends within an object is replaced, and nothing is doubled or missing.
func TestS3FailsHalfWay(t *testing.T) {
	server := s3test.New(t)
	s := open(t, server.URL)
	data := make([]byte, 2<<20)
	rand.Read(data)
	if err := PutBytes(t.Context(), s, "a", data); err != nil {
		t.Fatal(err)
	}
	var requests atomic.Int32
	server.SetFault(func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodHead || requests.Add(1) > 3 {
			return false
		}
		if r.Method == http.MethodPut {
			io.CopyN(io.Discard, r.Body, 1000)
			panic(http.ErrAbortHandler)
		}
		var from int
		fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-", &from)
		w.Header().Set("Content-Length", fmt.Sprint(len(data)-from))
		w.Header().Set("ETag", `"x"`)
		w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
		w.WriteHeader(http.StatusPartialContent)
		w.Write(data[from : from+100_000])
		w.(http.Flusher).Flush()
		panic(http.ErrAbortHandler)
	})
	r, err := s.Get(t.Context(), "a", 0, -1)
	if err != nil {
		t.Fatal(err)
	}
	r.(*s3Reader).etag = "" // the fault and the server have different ones
	got, err := io.ReadAll(io.LimitReader(r, 250_000))
	if err != nil || !bytes.Equal(got, data[:250_000]) {
		t.Fatalf("%d bytes, %v", len(got), err)
	}
	r.Close()
	requests.Store(0)
	if err := PutBytes(t.Context(), s, "b", data); err != nil {
		t.Fatal(err)
	}
	server.SetFault(nil)
	if b, err := ReadAll(t.Context(), s, "b", 4<<20); !bytes.Equal(b, data) || err != nil {
		t.Fatalf("%d bytes, %v", len(b), err)
	}
}

// TestS3LosesAnswer: PutNew recognizes its own object if the first answer was lost.
func TestS3LosesAnswer(t *testing.T) {
	server := s3test.New(t)
	s := open(t, server.URL)
	var lost atomic.Bool
	direct := open(t, server.URL)
	server.SetFault(func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method != http.MethodPut || lost.Swap(true) {
			return false
		}
		// Store it, and lose the answer.
		again := r.Clone(context.Background())
		again.RequestURI = ""
		again.URL.Scheme, again.URL.Host = "http", r.Host
		response, err := http.DefaultClient.Do(again)
		if err != nil || response.StatusCode != 200 {
			t.Errorf("%v %v", response, err)
		}
		panic(http.ErrAbortHandler)
	})
	if err := PutNewBytes(t.Context(), s, "a", []byte("value")); err != nil {
		t.Fatal(err)
	}
	if err := PutNewBytes(t.Context(), direct, "a", []byte("value")); !errors.Is(err, ErrExists) {
		t.Fatal(err)
	}
}

// TestS3Addresses: a wrong endpoint is told apart from a store that is down.
func TestS3Addresses(t *testing.T) {
	s3test.New(t) // for its credentials
	tls := httptest.NewUnstartedServer(http.NotFoundHandler())
	tls.Config.ErrorLog = log.New(io.Discard, "", 0)
	tls.StartTLS()
	defer tls.Close()
	plain := httptest.NewServer(http.NotFoundHandler())
	defer plain.Close()
	down := httptest.NewServer(http.NotFoundHandler())
	down.Close()
	for endpoint, c := range map[string]struct {
		kind error
		says string
	}{
		tls.URL: {ErrRefused, "SSL_CERT_FILE"},
		"https" + strings.TrimPrefix(plain.URL, "http"): {ErrRefused, "endpoint=http://"},
		down.URL: {ErrUnavailable, "does not answer"},
	} {
		s := quick(open(t, "s3://bucket?endpoint="+endpoint), 0)
		if err := check(t.Context(), s); !errors.Is(err, c.kind) || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v", endpoint, err)
		}
	}
}

// TestS3Credentials: without credentials there is a sentence, and no request.
func TestS3Credentials(t *testing.T) {
	server := s3test.New(t)
	for _, name := range []string{"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_ACCESS_KEY", "AWS_SECRET_KEY"} {
		t.Setenv(name, "")
	}
	file := filepath.Join(t.TempDir(), "credentials")
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", file)
	t.Setenv("AWS_CONFIG_FILE", file)
	var requests atomic.Int32
	server.SetFault(func(http.ResponseWriter, *http.Request) bool { requests.Add(1); return false })
	if err := check(t.Context(), open(t, server.URL)); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "AWS_ACCESS_KEY_ID") || requests.Load() > 0 {
		t.Fatalf("%v; %d requests", err, requests.Load())
	}
	if err := os.WriteFile(file, []byte("[default]\naws_access_key_id = a\naws_secret_access_key = b\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := check(t.Context(), open(t, server.URL)); err != nil {
		t.Fatal(err)
	}
}

// check returns an error if the store does not answer, or refuses to list objects.
func check(ctx context.Context, s Store) error {
	for _, err := range s.List(ctx, "check/", "") { // a short list
		return err
	}
	return nil
}
