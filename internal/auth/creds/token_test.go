package creds_test

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/auth/creds"
)

func TestToken(t *testing.T) {
	token := creds.NewToken(creds.Fingerprint{1, 2, 3})
	text := token.String()
	if token == creds.NewToken(token.CA) || token.Hash() == creds.NewToken(token.CA).Hash() {
		t.Error("two tokens are the same")
	}
	for _, s := range []string{text, " " + text + "\r\n", "\ufeff" + text + "\n"} {
		if got, err := creds.ParseToken(s); err != nil || got != token {
			t.Errorf("%q is read as %+v, %v", s, got, err)
		}
	}
	sent, err := creds.ParseCredentials(token.Credentials())
	if err != nil || sent.ID != token.ID || sent.Hash() != token.Hash() {
		t.Errorf("the credentials are read as %+v, %v", sent, err)
	}
	parts := strings.Split(text, "_")
	for _, bad := range []string{
		"", "tw", "___", text[1:], text[:len(text)-1], text + "A", text + "_", "tw_" + text, strings.ToLower(text),
		strings.Replace(text, parts[1], "", 1), strings.Replace(text, parts[2], "short", 1), strings.Replace(text, parts[3], "", 1),
		strings.Replace(text, "_", " ", 1), text + " " + text, token.Credentials(),
	} {
		_, err := creds.ParseToken(bad)
		if err == nil {
			t.Errorf("%q is a token", bad)
		} else if strings.Contains(err.Error(), token.Secret) {
			t.Errorf("the error repeats the secret: %v", err)
		}
	}
	for _, bad := range []string{"", "_", token.ID, token.ID + "_", "_" + token.Secret, token.ID + "_" + strings.Repeat("A", 201), text} {
		if _, err := creds.ParseCredentials(bad); err == nil {
			t.Errorf("%q are credentials", bad)
		}
	}
}

func TestHasSecret(t *testing.T) {
	text := creds.NewToken(creds.Fingerprint{1, 2, 3}).String()
	for s, want := range map[string]bool{text: true, text[1:]: true, "token=" + text: true, text[:38]: true,
		"": false, "join.token": false, "/run/secrets/TIDEWIRE_TOKEN": false} {
		if got := creds.HasSecret(s); got != want {
			t.Errorf("%q: %v", s, got)
		}
	}
}

// What is read as a token is written as the same token, and a node accepts its credentials.
func FuzzToken(f *testing.F) {
	text := creds.Token{ID: "ABCDEFGH", Secret: strings.Repeat("S", 26), CA: creds.Fingerprint{7}}.String()
	for _, s := range []string{text, "\t" + text + "\n", text[:len(text)-1], strings.Replace(text, "S", "SSS", 1), strings.Replace(text, "S", "\n", 1), "tw___", ""} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		token, err := creds.ParseToken(s)
		if err != nil {
			return
		}
		if got := token.String(); got != creds.Trim(s) {
			t.Errorf("%q is written as %q", s, got)
		}
		if sent, err := creds.ParseCredentials(token.Credentials()); err != nil || sent.ID != token.ID || sent.Secret != token.Secret {
			t.Errorf("%q: the credentials are read as %+v, %v", s, sent, err)
		}
	})
}
