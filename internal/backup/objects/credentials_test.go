package objects

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testing/s3test"
)

// roleKinds are the services that give the credentials of a role: those of an instance, of a container, and for the identity of a pod.
var roleKinds = []string{"instance", "container", "pod"}

// openWithRole opens a store whose credentials come from a mock of one of the roleKinds. fault sees each request to the mock first.
func openWithRole(t *testing.T, kind string, fault s3test.Fault) Store {
	t.Helper()
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		expiry := time.Now().Add(time.Hour).UTC().Format(time.RFC3339)
		switch {
		case fault(w, r):
		case r.Method == http.MethodPut, strings.HasSuffix(r.URL.Path, "/security-credentials/"):
			fmt.Fprint(w, "word") // a token, or the name of the role
		case r.Method == http.MethodPost:
			fmt.Fprintf(w, `<AssumeRoleWithWebIdentityResponse xmlns="%s"><AssumeRoleWithWebIdentityResult><Credentials>
				<AccessKeyId>a</AccessKeyId><SecretAccessKey>b</SecretAccessKey><Expiration>%s</Expiration>
				</Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`, stsSchema, expiry)
		default:
			fmt.Fprintf(w, `{"Code": "Success", "AccessKeyId": "a", "SecretAccessKey": "b", "Expiration": %q}`, expiry)
		}
	}))
	t.Cleanup(service.Close)
	for _, name := range []string{"AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN",
		"AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "AWS_WEB_IDENTITY_TOKEN_FILE"} {
		t.Setenv(name, "")
	}
	switch kind {
	case "container":
		t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", service.URL)
		t.Setenv("AWS_CONTAINER_AUTHORIZATION_TOKEN", "word")
	case "pod":
		file := filepath.Join(t.TempDir(), "token")
		if err := os.WriteFile(file, []byte("word"), 0o600); err != nil {
			t.Fatal(err)
		}
		t.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", file)
	}
	s, err := openS3(s3test.New(t).URL+"&role=instance", service.URL)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

const stsSchema = "https://sts.amazonaws.com/doc/2011-06-15/"

func answerStatus(status int) s3test.Fault {
	return func(w http.ResponseWriter, _ *http.Request) bool { w.WriteHeader(status); return true }
}

func answerSTS(code string) s3test.Fault {
	return func(w http.ResponseWriter, _ *http.Request) bool {
		w.WriteHeader(http.StatusBadRequest)
		fmt.Fprintf(w, `<ErrorResponse xmlns="%s"><Error><Code>%s</Code><Message>%[2]s</Message></Error></ErrorResponse>`, stsSchema, code)
		return true
	}
}

// TestRoleAnswers: a failure of the service for credentials that may pass is told apart from a refusal.
func TestRoleAnswers(t *testing.T) {
	for name, c := range map[string]struct {
		kinds []string
		fault s3test.Fault
		want  error
	}{
		"its own error": {roleKinds, answerStatus(500), ErrUnavailable},
		"busy":          {roleKinds, answerStatus(503), ErrUnavailable},
		"throttled":     {roleKinds, answerStatus(429), ErrUnavailable},
		"no answer":     {roleKinds, func(http.ResponseWriter, *http.Request) bool { panic(http.ErrAbortHandler) }, ErrUnavailable},
		"half an answer": {roleKinds, func(w http.ResponseWriter, _ *http.Request) bool {
			w.Header().Set("Content-Length", "100")
			return true
		}, ErrUnavailable},
		"no session token":       {[]string{"instance"}, answerStatus(401), ErrUnavailable},
		"STS is throttled":       {[]string{"pod"}, answerSTS("Throttling"), ErrUnavailable},
		"STS reaches no issuer":  {[]string{"pod"}, answerSTS("IDPCommunicationError"), ErrUnavailable},
		"no role":                {roleKinds, answerStatus(404), ErrRefused},
		"denied":                 {roleKinds, answerStatus(403), ErrRefused},
		"wrong container token":  {[]string{"container"}, answerStatus(401), ErrRefused},
		"wrong token of the pod": {[]string{"pod"}, answerSTS("InvalidIdentityToken"), ErrRefused},
	} {
		for _, kind := range c.kinds {
			t.Run(name+"/"+kind, func(t *testing.T) {
				s := quick(openWithRole(t, kind, c.fault), 0)
				_, get := s.Get(t.Context(), "a", 0, -1)
				for call, err := range map[string]error{"List": check(t.Context(), s), "Put": PutBytes(t.Context(), s, "a", []byte("x")), "Get": get,
					"Delete": s.Delete(t.Context(), "a")} {
					if !errors.Is(err, c.want) || !strings.Contains(err.Error(), "role=instance") {
						t.Errorf("%s: %v", call, err)
					}
				}
			})
		}
	}
}

// TestRoleIsBusy: a service for credentials that fails for a moment costs only time.
func TestRoleIsBusy(t *testing.T) {
	for _, kind := range roleKinds {
		t.Run(kind, func(t *testing.T) {
			var requests atomic.Int32
			s := openWithRole(t, kind, func(w http.ResponseWriter, r *http.Request) bool {
				return requests.Add(1) == 1 && answerStatus(503)(w, r)
			})
			if err := PutNewBytes(t.Context(), s, "a", []byte("value")); err != nil {
				t.Fatal(err)
			}
		})
	}
}
