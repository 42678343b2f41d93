package creds

import (
	"encoding/base64"
	"strings"
	"testing"
)

func jwtOf(claims string) string {
	encode := base64.RawURLEncoding.EncodeToString
	return encode([]byte(`{"alg":"RS256"}`)) + "." + encode([]byte(claims)) + ".c2lnbmF0dXJl"
}

func TestParseJWT(t *testing.T) {
	good := jwtOf(`{"iss":"https://login.example.org","iat":1,"exp":1.7e9}`)
	if got, err := ParseJWT(good); err != nil || got.Issuer != "https://login.example.org" || got.Expires.Unix() != 1.7e9 || !got.NotBefore.IsZero() {
		t.Errorf("got %+v, %v", got, err)
	}
	for _, bad := range []string{"", good[:30], good + ".a.b", good + "\n", jwtOf(`[]`), jwtOf(`{"exp":"soon"}`), jwtOf(`{"a":"` + strings.Repeat("x", MaxJWT) + `"}`)} {
		if _, err := ParseJWT(bad); err == nil || strings.Contains(err.Error(), "eyJ") {
			t.Errorf("%.50q: %v", bad, err)
		}
	}
}

func TestJWTIsHidden(t *testing.T) {
	token := jwtOf(`{"sub":"ann"}`)
	for _, text := range []string{token, token[:len(token)-15], jwtOf("{\n  \"sub\": \"ann\"\n}")} {
		if got := HideTokens("no file /tmp/" + text + ": sorry"); got != "no file /tmp/(a token): sorry" || NoToken(text) == nil {
			t.Errorf("got %q", got)
		}
	}
	if subject := "keywords-and-other-things.eye.new"; NoToken(subject) != nil {
		t.Errorf("%s passes for a token", subject)
	}
}

func FuzzParseJWT(f *testing.F) {
	f.Add(jwtOf(`{"iss":"a","exp":1e300}`))
	f.Fuzz(func(t *testing.T, text string) {
		got, _ := ParseJWT(text)
		if _, err := got.Expires.MarshalJSON(); err != nil {
			t.Error(err)
		}
	})
}
