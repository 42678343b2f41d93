package manage_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
)

const (
	uploadLimit = memory.LargeBytes + 1<<10
	toFiles     = `{"message": {"subject": "files"}}`
)

// upload sends JSON and a value, as the page does. headers are pairs of names and values.
func upload(b *Browser, name, json, value string, headers ...string) (status int, answer string) {
	headers = append([]string{"Content-Type", "application/octet-stream", "Tidewire-Json-Bytes", fmt.Sprint(len(json))}, headers...)
	status, answer, _ = b.Do(http.MethodPost, "/console/api/"+name, json+value, headers...)
	return status, answer
}

// rawUpload sends an upload to the stream files. framing is the header that says where the body ends.
func rawUpload(t *testing.T, n *node.Node, framing, body string) (status int, answer string) {
	t.Helper()
	conn, err := net.Dial("tcp", n.Address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(Patience))
	if _, err := fmt.Fprintf(conn, "POST /console/api/Produce HTTP/1.1\r\nHost: %s\r\nContent-Type: application/octet-stream\r\n"+
		"Tidewire-Json-Bytes: %d\r\n%s\r\n\r\n%s", n.Address, len(toFiles), framing, body); err != nil {
		t.Fatal(err)
	}
	got, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	all, _ := io.ReadAll(got.Body)
	return got.StatusCode, string(all)
}

func startWithFiles(t *testing.T) (*node.Node, *catalog.Stream) {
	n := StartNode(t, t.TempDir())
	setConsole(t, n, env.ConsoleWrite, "")
	return n, CreateOn(t, n, catalog.StreamSpec{Name: "files", RecordLimit: uploadLimit})
}

func TestUploadWaitsForLargeMemory(t *testing.T) {
	t.Parallel()
	n, _ := startWithFiles(t)
	line := &n.Memory.LargeTransit
	others := line.Hold(int(line.Limit()))
	var meanwhile sync.WaitGroup
	defer meanwhile.Wait()
	meanwhile.Go(func() {
		defer others.Release()
		Eventually(t, "the upload waits for memory", line.Crowded)
		if used := n.Memory.Transit.Used(); used >= memory.LargeBytes {
			t.Errorf("meanwhile, the upload has %d bytes of the budget for small requests", used)
		}
	})
	if status, answer := upload(Browse(t, n), "Produce", toFiles, strings.Repeat("x", uploadLimit)); status != http.StatusOK {
		t.Errorf("%d %s", status, answer)
	}
	Eventually(t, "the memory is free", func() bool { return line.Used() == 0 })
}

// The client never sends the value.
func TestUploadIsRefusedBeforeItsValue(t *testing.T) {
	t.Parallel()
	n, _ := startWithFiles(t)
	announce := func(size int) (int, string) {
		return rawUpload(t, n, fmt.Sprint("Content-Length: ", len(toFiles)+size), toFiles)
	}
	want := fmt.Sprintf(`%d bytes, and max_record_bytes of stream \"files\" is %d`, uploadLimit+1, uploadLimit)
	if status, answer := announce(uploadLimit + 1); status != http.StatusBadRequest || !strings.Contains(answer, want) {
		t.Errorf("above the limit: %d %s", status, answer)
	}
	setConsole(t, n, env.ConsoleRead, "")
	for _, size := range []int{uploadLimit, uploadLimit + 1} {
		if status, answer := announce(size); status != http.StatusForbidden || !strings.Contains(answer, "read-only") {
			t.Errorf("read-only: %d %s", status, answer)
		}
	}
}

// A proxy may send the body in chunks.
func TestUploadWithoutContentLength(t *testing.T) {
	t.Parallel()
	n, _ := startWithFiles(t)
	for size, want := range map[int]string{0: `"ack"`, uploadLimit: `"ack"`, uploadLimit + 1: "max_record_bytes"} {
		body := fmt.Sprintf("%x\r\n%s%s\r\n0\r\n\r\n", len(toFiles)+size, toFiles, strings.Repeat("x", size))
		if status, answer := rawUpload(t, n, "Transfer-Encoding: chunked", body); !strings.Contains(answer, want) {
			t.Errorf("%d bytes: %d %s", size, status, answer)
		}
	}
}

func TestUploadRefuses(t *testing.T) {
	t.Parallel()
	n, st := startWithFiles(t)
	b := Browse(t, n)
	for _, c := range []struct {
		call, json string
		headers    []string
		want       int
	}{
		{"Produce", toFiles, []string{"Sec-Fetch-Site", "cross-site"}, http.StatusForbidden},
		{"Produce", toFiles, []string{"Origin", "http://other.example"}, http.StatusForbidden},
		{"Produce", toFiles, []string{"Host", "other.example"}, http.StatusMisdirectedRequest},
		{"Produce", toFiles, []string{"Content-Type", "text/plain"}, http.StatusUnsupportedMediaType},
		{"Produce", toFiles, []string{"Content-Type", ""}, http.StatusUnsupportedMediaType},
		{"Session", `{}`, nil, http.StatusUnsupportedMediaType},
		{"Produce", toFiles, []string{"Content-Encoding", "gzip"}, http.StatusBadRequest},
		{"Produce", toFiles, []string{"Tidewire-Json-Bytes", ""}, http.StatusBadRequest},
		{"Produce", toFiles, []string{"Tidewire-Json-Bytes", "-1"}, http.StatusBadRequest},
		{"Produce", toFiles, []string{"Tidewire-Json-Bytes", "5"}, http.StatusBadRequest},
		{"Produce", toFiles, []string{"Tidewire-Json-Bytes", "1000"}, http.StatusBadRequest},
		{"Produce", `{}`, nil, http.StatusBadRequest},
		{"Produce", `{"message": {"subject": "files", "value": "aGk="}}`, nil, http.StatusBadRequest},
		{"Produce", toFiles + strings.Repeat(" ", 2<<20), nil, http.StatusRequestEntityTooLarge},
		{"Produce", toFiles, nil, http.StatusOK},
	} {
		if status, answer := upload(b, c.call, c.json, " ", c.headers...); status != c.want {
			t.Errorf("%s %.60s with %q: %d %s; want %d", c.call, c.json, c.headers, status, answer, c.want)
		}
	}
	if got := FetchAll(t, n, st); !slices.Equal(got, []string{" "}) {
		t.Errorf("the stream has %q", got)
	}
}

// An upload needs the permission to publish. Without it, the client does not learn the stream's limit.
func TestUploadPermissionsAndAudit(t *testing.T) {
	t.Parallel()
	path, ca := filepath.Join(t.TempDir(), "audit.log"), NewCA(t)
	m := NewMatrixOf(t, ca, StartSecure(t, ca, func(c *env.Config) { c.AuditLog, c.Dev = path, false }))
	CreateOn(t, m.Node, catalog.StreamSpec{Name: "tiny", Subjects: []string{"made.tiny"}, RecordLimit: 1 << 10})
	const json = `{"message": {"subject": "made.tiny"}}`
	if status, answer := upload(m.Browse(Administrator), "Produce", json, "x"); status != http.StatusForbidden {
		t.Errorf("read-only: %d %s", status, answer)
	}
	m.Browse(Administrator).Call("CheckUpload", `{"subject": "made.tiny"}`, http.StatusForbidden)
	setConsole(t, m.Node, env.ConsoleWrite, "")
	for _, r := range Roles {
		for size, want := range map[int]int{1: http.StatusOK, 2 << 10: http.StatusBadRequest} {
			if r == Stranger || r == OtherNode {
				want = http.StatusUnauthorized
			} else if !slices.Contains(Publishers, r) {
				want = http.StatusForbidden
			}
			status, answer := upload(m.Browse(r), "Produce", json, strings.Repeat("x", size))
			if status != want || strings.Contains(answer, "max_record_bytes") != (want == http.StatusBadRequest) {
				t.Errorf("%d bytes by %s: %d %s", size, r, status, answer)
			}
		}
	}
	StopNode(t, m.Node)
	audit, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range []Role{Administrator, Reader, NobodyKnown} {
		if !slices.ContainsFunc(slices.Collect(strings.Lines(string(audit))), func(line string) bool {
			return strings.Contains(line, fmt.Sprintf(`"who":%q`, r)) && strings.Contains(line, `"publish"`) && strings.Contains(line, `"refused"`)
		}) {
			t.Errorf("the audit log has no refusal of %s:\n%s", r, audit)
		}
	}
}
