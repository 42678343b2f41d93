package issuers

import (
	"crypto/ed25519"
	"encoding/base64"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
)

var base64URL = base64.RawURLEncoding.EncodeToString

// edKey replaces the keys of the scene by one whose JWK has more fields. It returns a function that signs any payload.
func (s *scene) edKey(fields string) (sign func(algorithm, claims string) string) {
	public, private, _ := ed25519.GenerateKey(nil)
	s.config.Keys = write(s.t, s.KeysFile, fmt.Appendf(nil, `{"keys":[{"kty":"OKP","crv":"Ed25519","kid":"one","x":%q%s}]}`, base64URL(public), fields))
	return func(algorithm, claims string) string {
		text := base64URL(fmt.Appendf(nil, `{"alg":%q,"kid":"one"}`, algorithm)) + "." +
			base64URL(fmt.Appendf(nil, `{"iss":%q,"aud":"tidewire","sub":"ann","exp":%d%s}`, s.URL, time.Now().Add(time.Hour).Unix(), claims))
		return text + "." + base64URL(ed25519.Sign(private, []byte(text)))
	}
}

func TestUnusedFieldsOfAKey(t *testing.T) {
	for _, fields := range []string{`,"x5c":["AAAA"]`, `,"x5c":"text"`, `,"x5t":"a+b/="`, `,"x5t#S256":1`, `,"x5u":":"`, `,"n":7,"d":""`,
		`,"use":null,"alg":null`, `,"USE":"enc"`, `,"note":1e999,"note":"` + "\xff" + `"`} {
		play(t, func(s *scene) {
			sign := s.edKey(fields)
			s.want(s.node(), sign("EdDSA", ""), "corp:ann")
		})
	}
}

func TestBothNamesOfEd25519(t *testing.T) {
	for _, fields := range []string{"", `,"alg":"EdDSA"`, `,"alg":"Ed25519"`} {
		play(t, func(s *scene) {
			impostor := s.edKey(fields)
			sign := s.edKey(fields)
			set := s.node()
			s.want(set, sign("EdDSA", ""), "corp:ann")
			s.want(set, sign("Ed25519", ""), "corp:ann")
			s.want(set, sign("ES256", ""), "no valid signature")
			s.want(set, impostor("Ed25519", ""), "no valid signature")
		})
	}
}

func TestRepeatedClaim(t *testing.T) {
	play(t, func(s *scene) {
		sign := s.edKey("")
		set := s.node()
		s.want(set, sign("EdDSA", `,"groups":["leavers"],"groups":[]`), "repeated claim")
		s.want(set, sign("EdDSA", `,"sub":"bob"`), "repeated claim")
	})
}

func TestSkippedKeysAreExplained(t *testing.T) {
	play(t, func(s *scene) {
		good, _ := os.ReadFile(s.KeysFile)
		token := s.edKey("")("EdDSA", "")
		reasons := map[string]string{"one": "Ed448", "secret": `"oct"`, "wrap": "for encryption", "half": "field e", "off": "malformed", "mac": "HS256"}
		write(s.t, s.KeysFile, []byte(strings.Replace(string(good), "[", `[{"kid":"one","kty":"OKP","crv":"Ed448","x":"AA"},
			{"kid":"secret","kty":"oct","k":"c2VjcmV0"}, {"kid":"wrap","kty":"RSA","use":"enc"}, {"kid":"half","kty":"RSA","n":"AQAB"},
			{"kid":"off","kty":"EC","crv":"P-256","x":"AA","y":"AA"}, {"kid":"mac","kty":"RSA","alg":"HS256"},`, 1)))
		core, logged := observer.New(zap.InfoLevel)
		set := startLogging(s.t, s.config, &s.store, s.server.dial, zap.New(core))
		s.want(set, s.Sign(nil), "corp:ann")
		s.want(set, token, "cannot use: its curve")
		<-time.After(3 * refreshEvery)
		for id, want := range reasons {
			lines := logged.FilterField(zap.String("kid", id)).All()
			if len(lines) != 1 || !strings.Contains(fmt.Sprint(lines[0].ContextMap()["reason"]), want) {
				s.t.Errorf("%s: the log has %v, want one line with %q", id, lines, want)
			}
		}
	})
}
