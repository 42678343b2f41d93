package issuers

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testing/issuertest"
)

// from returns a token with this claim iss, which outlasts any test.
func (s *scene) from(url string) string {
	return s.Sign(issuertest.Claims{"iss": url, "exp": time.Now().Add(100 * time.Hour).Unix()})
}

// ownToken gives the node a token with this claim iss, in place of the setting url.
func (s *scene) ownToken(url string) {
	if s.config.TokenFile == "" {
		s.config.URL = ""
		s.config.TokenFile = filepath.Join(s.t.TempDir(), "token")
	}
	write(s.t, s.config.TokenFile, []byte(s.from(url)))
}

func TestFollowsTheIssuerOfItsOwnToken(t *testing.T) {
	play(t, func(s *scene) {
		s.config.Keys = s.URL + "/keys"
		s.ownToken("first")
		set, old := s.node(), s.from("first")
		s.want(set, old, "corp:ann")
		s.ownToken("second")
		s.want(set, s.from("second"), "corp:ann")
		if got := set.Status()[0].URL; got != "second" {
			s.t.Errorf("the status has the URL %s", got)
		}
		restarted := s.node()
		<-time.After(24 * time.Hour)
		for _, node := range []*Set{set, restarted} {
			s.want(node, old, "corp:ann")
			s.want(node, s.from("stranger"), "TOKEN_ISSUER")
			s.want(node, s.from(""), "TOKEN_ISSUER")
		}
		<-time.After(2 * time.Hour)
		s.want(set, old, "TOKEN_ISSUER")
		s.want(set, s.from("second"), "corp:ann")

		s.ownToken("third")
		changedWhileDown := s.node()
		s.want(changedWhileDown, s.from("second"), "corp:ann")
		s.want(changedWhileDown, s.from("third"), "corp:ann")
	})
}

// A new pod has a token of the new issuer long before the kubelet replaces that of the node.
func TestFollowsTheAPIServer(t *testing.T) {
	play(t, func(s *scene) {
		s.config.Keys = s.URL + kubernetesKeys
		s.ownToken("first")
		set := s.node()
		s.want(set, s.from(s.URL), "corp:ann")
		s.want(set, s.from("first"), "corp:ann")
		before := s.Requests.Load()
		for range 10 {
			s.want(set, s.from("stranger"), "TOKEN_ISSUER")
		}
		if got := s.Requests.Load() - before; got > 1 {
			s.t.Errorf("tokens of another issuer have caused %d requests", got)
		}
	})
}

func TestConfiguredURLStays(t *testing.T) {
	play(t, func(s *scene) {
		s.ownToken("other")
		s.config.URL = s.URL
		set := s.node()
		s.want(set, s.Sign(nil), "corp:ann")
		s.want(set, s.from("other"), "TOKEN_ISSUER")
	})
}
