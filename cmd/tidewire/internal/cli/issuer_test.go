package cli

import (
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/issuertest"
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
