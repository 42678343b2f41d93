package creds

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base32"
	"errors"
	"regexp"
	"strings"
)

// Token proves who a client is, or lets a node join. Its text is tw_ID_SECRET_CA. The last part lets the holder
// recognize the cluster without a copy of its CA's certificate.
//
// A token can name a second CA. Its fingerprint is then the last 52 characters of SECRET, after the 26 random ones. A
// program that does not know this still reads the token, and recognizes the first CA.
type Token struct {
	ID     string // names the token in lists; not secret
	Secret string
	CA     Fingerprint
}

// Fingerprint is the SHA-256 of a CA's certificate.
type Fingerprint [sha256.Size]byte

// FingerprintOf returns the fingerprint of a CA.
func FingerprintOf(ca *x509.Certificate) Fingerprint { return sha256.Sum256(ca.Raw) }

var encoding = base32.StdEncoding.WithPadding(base32.NoPadding)

// NewToken makes a token for the cluster with that CA.
func NewToken(ca Fingerprint) Token { return Token{ID: rand.Text()[:8], Secret: rand.Text(), CA: ca} }

// cas returns the fingerprints of the CAs that the token names.
func (t Token) cas() []Fingerprint {
	cas := []Fingerprint{t.CA}
	if at := len(t.Secret) - encoding.EncodedLen(sha256.Size); at >= 26 {
		if b, err := encoding.DecodeString(t.Secret[at:]); err == nil && len(b) == sha256.Size {
			cas = append(cas, Fingerprint(b))
		}
	}
	return cas
}

// String returns the text of the token, which is secret.
func (t Token) String() string {
	return "tw_" + t.ID + "_" + t.Secret + "_" + encoding.EncodeToString(t.CA[:])
}

// Credentials returns what the holder sends to a node: the ID and the secret.
func (t Token) Credentials() string { return t.ID + "_" + t.Secret }

// Hash returns what a node stores of the secret. The secret is random and has 128 bits, so a plain hash protects it.
func (t Token) Hash() [sha256.Size]byte { return sha256.Sum256([]byte(t.Secret)) }

// errToken does not repeat the text: it may be a secret with a small mistake.
var errToken = errors.New(
	"this is not a token: a token begins with tw_ and has four parts; `tidewire token create` prints one")

// ParseToken reads the text of a token. Spaces, line ends and a byte-order mark around it do not matter.
func ParseToken(text string) (t Token, err error) {
	text = Trim(text)
	parts := strings.Split(text, "_")
	if len(parts) != 4 || parts[0] != "tw" || len(parts[1]) != 8 || len(parts[2]) < 26 {
		return t, errToken
	}
	ca, err := encoding.DecodeString(parts[3])
	if err != nil || len(ca) != len(t.CA) {
		return t, errToken
	}
	t, err = ParseCredentials(parts[1] + "_" + parts[2])
	copy(t.CA[:], ca)
	if err != nil || t.String() != text { // base32 can write the same bytes in several ways
		return Token{}, errToken
	}
	return t, nil
}

// secretPart matches the secret in the text of a token.
var secretPart = regexp.MustCompile(`[A-Z2-7]{26}`)

// HasSecret reports whether text may contain the secret of a token, even if ParseToken refuses it. An error must not
// repeat such a text, for example as the name of a file that does not exist.
func HasSecret(text string) bool { return secretPart.MatchString(text) || tokenText.MatchString(text) }

// Trim returns text without the spaces, the line ends and the byte-order mark around it.
func Trim(text string) string {
	return strings.TrimSpace(strings.TrimPrefix(strings.TrimSpace(text), "\ufeff"))
}

// ParseCredentials reads what Credentials returned.
func ParseCredentials(text string) (t Token, err error) {
	id, secret, ok := strings.Cut(text, "_")
	const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567"
	if !ok || len(id) != 8 || len(secret) < 26 || len(secret) > 200 || strings.Trim(id+secret, alphabet) != "" {
		return t, errToken
	}
	return Token{ID: id, Secret: secret}, nil
}
