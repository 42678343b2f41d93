package cli

import (
	"context"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/oauth2"

	"github.com/tidewire/tidewire/internal/testing/issuertest"
)

func TestIsProtected(t *testing.T) {
	for text, want := range map[string]bool{
		"https://login.invalid/token": true, "http://127.0.0.1:8080/token": true, "http://[::1]/": true, "http://localhost/": true,
		"http://login.invalid/token": false, "http://localhost@login.invalid/": false, "file:///token": false, "": false,
	} {
		if isProtected(text) != want {
			t.Errorf("%q: want %v", text, want)
		}
	}
}

// TestRefreshAnswers: the next refresh token is kept even if the rest of an answer is of no use, and no error has a token.
func TestRefreshAnswers(t *testing.T) {
	jwt := issuertest.New(t).Token("ann", time.Hour)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch r.URL.Path {
		case "/both":
			fmt.Fprintf(w, `{"access_token": "secret-opaque", "id_token": %q, "refresh_token": "secret-2"}`, jwt)
		case "/access":
			fmt.Fprintf(w, `{"access_token": %q, "refresh_token": "secret-2"}`, jwt)
		case "/moved":
			http.Redirect(w, r, "/both", http.StatusTemporaryRedirect)
		default:
			http.Error(w, "secret-1 "+jwt, http.StatusBadGateway)
		}
	}))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	ca := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	for _, x := range []struct{ path, kind, ca, next, complaint string }{
		{"/both", "id", ca, "secret-2", ""},
		{"/access", "access", ca, "secret-2", ""},
		{"/both", "access", ca, "secret-2", "of no use to the nodes"},
		{"/access", "id", ca, "secret-2", "no ID token"},
		{"/moved", "id", ca, "", "307"},
		{"/broken", "id", ca, "", "502"},
		{"/both", "id", "", "", "certificate"},
	} {
		is := Issuer{ClientID: "cli", Token: x.kind, CA: x.ca, TokenEndpoint: server.URL + x.path}
		got, err := is.refresh(t.Context(), "secret-1")
		said := fmt.Sprint(err)
		leaks := strings.Contains(said, "secret-") || strings.Contains(said, "eyJ")
		if leaks || got.Refresh != x.next || !strings.Contains(said, x.complaint) || x.complaint == "" && (err != nil || got.JWT != jwt) {
			t.Errorf("%s for the %s token: %q, %v", x.path, x.kind, got.Refresh, err)
		}
	}
}

// scriptedIssuer gives each request the next of its answers, and repeats the last. An answer is "hang", or a status and
// an error code.
type scriptedIssuer struct {
	answers []string
	began   time.Time
	asked   []int // seconds after began
}

func (s *scriptedIssuer) RoundTrip(r *http.Request) (*http.Response, error) {
	answer := s.answers[min(len(s.asked), len(s.answers)-1)]
	s.asked = append(s.asked, int(time.Since(s.began).Seconds()))
	if answer == "hang" {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	text, code, _ := strings.Cut(answer, " ")
	status, err := strconv.Atoi(text)
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	fmt.Fprintf(w, `{"access_token": "granted", "error": %q}`, code)
	return w.Result(), err
}

func TestPollOutlastsABusyIssuer(t *testing.T) {
	for _, c := range []struct {
		answers  []string
		asked    []int // in virtual time
		warnings int
		want     string
	}{
		{[]string{"400 authorization_pending", "hang", "400 authorization_pending", "200"}, []int{5, 10, 28, 38}, 1, "granted"},
		{[]string{"503", "429", "400 temporarily_unavailable", "200"}, []int{5, 15, 35, 75}, 3, "granted"},
		{[]string{"502", "400 access_denied"}, []int{5, 15}, 1, "access_denied"},
		{[]string{"404"}, []int{5}, 0, "404"},
		{[]string{"500"}, []int{5, 15, 35, 75, 135, 195}, 6, "the code has expired"},
	} {
		synctest.Test(t, func(t *testing.T) {
			issuer := &scriptedIssuer{answers: c.answers, began: time.Now()}
			ctx := context.WithValue(t.Context(), oauth2.HTTPClient, &http.Client{Transport: issuer, Timeout: issuerTimeout})
			config := &oauth2.Config{Endpoint: oauth2.Endpoint{TokenURL: "https://issuer.invalid", AuthStyle: oauth2.AuthStyleInParams}}
			warnings := 0
			got, err := poll(ctx, config, oauth2.DeviceAuthResponse{Expiry: time.Now().Add(200 * time.Second)}, func(error) { warnings++ })
			if !strings.Contains(fmt.Sprint(got, err), c.want) || !slices.Equal(issuer.asked, c.asked) || warnings != c.warnings {
				t.Errorf("%q: got %v, %v after polls at %v, with %d warnings", c.answers, got, err, issuer.asked, warnings)
			}
		})
	}
}
