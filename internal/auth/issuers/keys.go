package issuers

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"slices"

	"github.com/go-jose/go-jose/v4"
)

// maxKeys is how many keys of one issuer a node keeps, and how many skipped ones it reports.
const maxKeys = 100

// publicFields are the fields that make up a public key, by its type (RFC 7518, section 6; RFC 8037).
var publicFields = map[string][]string{"RSA": {"n", "e"}, "EC": {"crv", "x", "y"}, "OKP": {"crv", "x"}}

// tolerant keeps a flaw in an unused field from failing a key set. Of two fields with one name, the last counts, as
// RFC 7517, section 4 allows.
var tolerant = json.JoinOptions(jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))

var errForEncryption = errors.New("it is for encryption")

// skippedKey is a key of a key set that can verify no token.
type skippedKey struct {
	id            string // may be empty
	why           string
	forEncryption bool // many issuers publish such keys
}

// parseKeys returns the public keys for signatures in a key set. It skips the others, as RFC 7517, section 5 asks.
func parseKeys(text []byte) (keys []jose.JSONWebKey, skipped []skippedKey, err error) {
	var set struct {
		Keys []jsontext.Value `json:"keys"`
	}
	if json.Unmarshal(text, &set, tolerant) != nil {
		return nil, nil, errors.New(`is not a JSON Web Key Set, which has the form {"keys": [...]}`)
	}
	for _, one := range set.Keys {
		var fields keyFields
		_ = json.Unmarshal(one, &fields, tolerant) // anything but an object has no type, and is skipped for that
		key, err := fields.publicKey()
		if err == nil {
			keys = append(keys, key)
		} else if len(skipped) < maxKeys {
			skipped = append(skipped, skippedKey{
				id:            fmt.Sprintf("%.200s", fields.text("kid")),
				why:           fmt.Sprintf("%.200v", err),
				forEncryption: errors.Is(err, errForEncryption),
			})
		}
	}
	switch {
	case len(keys) == 0 && len(skipped) > 0:
		return nil, skipped, fmt.Errorf("has 0 public keys for signatures; the key %q is skipped: %s",
			skipped[0].id, skipped[0].why)
	case len(keys) == 0 || len(keys) > maxKeys:
		return nil, skipped, fmt.Errorf("has %d public keys for signatures, and must have 1 to %d", len(keys), maxKeys)
	}
	return keys, skipped, nil
}

// keyFields are the fields of a JSON Web Key.
type keyFields map[string]jsontext.Value

// text returns a field, or "" if it is missing or no string.
func (k keyFields) text(name string) (text string) {
	_ = json.Unmarshal(k[name], &text)
	return text
}

// publicKey returns the key. It gives package jose only the fields that a verification uses, because that refuses a
// key for a flaw in any field, such as in the certificate in x5c.
func (k keyFields) publicKey() (key jose.JSONWebKey, err error) {
	kind := k.text("kty")
	algorithm := jose.SignatureAlgorithm(k.text("alg"))
	switch {
	case k.text("use") == "enc":
		return key, errForEncryption
	case publicFields[kind] == nil:
		return key, fmt.Errorf("its type (kty) is %.20q, and not RSA, EC or OKP", kind)
	case algorithm != "" && !slices.Contains(algorithms, algorithm):
		return key, fmt.Errorf("its algorithm (alg) is %.20q, and not one of %s", algorithm, algorithms)
	case kind == "OKP" && k.text("crv") != "Ed25519":
		return key, fmt.Errorf("its curve (crv) is %.20q, and not Ed25519", k.text("crv"))
	}
	used := map[string]string{"kty": kind, "kid": k.text("kid"), "alg": string(algorithm)}
	for _, name := range publicFields[kind] {
		used[name] = k.text(name)
		if used[name] == "" {
			return key, fmt.Errorf("its field %s is missing or not a string", name)
		}
	}
	text, err := json.Marshal(used)
	if err != nil {
		return key, err
	}
	if err := key.UnmarshalJSON(text); err != nil {
		return key, fmt.Errorf("it is malformed: %w", err)
	}
	if !key.Valid() {
		return key, errors.New("it is not a valid public key")
	}
	return jose.JSONWebKey{Key: key.Key, KeyID: key.KeyID, Algorithm: key.Algorithm}, nil
}
