package issuers

import (
	"crypto/ed25519"

	"github.com/go-jose/go-jose/v4"
)

// algEd25519 is the name that RFC 9864 gives to EdDSA with this curve. Package jose knows only the older name.
const algEd25519 jose.SignatureAlgorithm = "Ed25519"

// algorithms are the signatures that a token may have. All of them need a private key.
var algorithms = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512, jose.ES256, jose.ES384, jose.ES512,
	jose.EdDSA, algEd25519,
}

// checkSignature returns the payload of a token that one of the keys has signed. The error is a missingKey if a newer
// key may verify the token.
func (is *issuer) checkSignature(token string, keys []jose.JSONWebKey) ([]byte, error) {
	invalid := func() error { return refusal("", "the token has no valid signature of the issuer %s", is.Prefix) }
	signed, err := jose.ParseSignedCompact(token, algorithms)
	if err != nil { // its text may repeat parts of the token
		return nil, invalid()
	}
	header := signed.Signatures[0].Header
	named := false // the token names one of the keys
	for _, key := range keys {
		if header.KeyID != "" && key.KeyID != "" && key.KeyID != header.KeyID {
			continue
		}
		named = named || header.KeyID != "" && key.KeyID == header.KeyID
		if key.Algorithm != "" && olderName(key.Algorithm) != olderName(header.Algorithm) {
			continue
		}
		verifier := key.Key
		if public, is := verifier.(ed25519.PublicKey); is {
			verifier = ed25519Verifier(public)
		}
		if payload, err := signed.Verify(verifier); err == nil {
			return payload, nil
		}
	}
	if !named {
		return nil, missingKey{issuer: is, id: header.KeyID}
	}
	return nil, invalid()
}

// olderName returns EdDSA for Ed25519, and any other algorithm as it is.
func olderName[Name ~string](algorithm Name) jose.SignatureAlgorithm {
	if jose.SignatureAlgorithm(algorithm) == algEd25519 {
		return jose.EdDSA
	}
	return jose.SignatureAlgorithm(algorithm)
}

// ed25519Verifier is a jose.OpaqueVerifier that accepts both names of its algorithm.
type ed25519Verifier ed25519.PublicKey

func (key ed25519Verifier) VerifyPayload(payload, signature []byte, algorithm jose.SignatureAlgorithm) error {
	if olderName(algorithm) != jose.EdDSA || !ed25519.Verify(ed25519.PublicKey(key), payload, signature) {
		return jose.ErrCryptoFailure
	}
	return nil
}
