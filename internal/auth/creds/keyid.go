package creds

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"strings"
)

// KeyID returns the id of a certificate's key: the SHA-256 of the public key (DER), in lower-case hex. It is not
// secret. A renewal keeps the key, so a revocation names this id and not one certificate.
func KeyID(cert *x509.Certificate) string {
	sum := sha256.Sum256(cert.RawSubjectPublicKeyInfo)
	return hex.EncodeToString(sum[:])
}

// IsKeyID reports whether text has the form of a KeyID.
func IsKeyID(text string) bool {
	return len(text) == 2*sha256.Size && strings.Trim(text, "0123456789abcdef") == ""
}
