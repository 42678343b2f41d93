package creds

import (
	"encoding/base64"
	"encoding/json/v2"
	"errors"
	"fmt"
	"strings"
	"time"
)

// MaxJWT is the size of the largest JWT that a node accepts, in bytes.
const MaxJWT = 16 << 10

// JWT is what a token of an OIDC issuer says about itself. Nothing in it is verified.
type JWT struct {
	Issuer    string
	Issued    time.Time // zero if the token does not say it, as are the next two
	NotBefore time.Time
	Expires   time.Time
}

// IsJWT reports whether text has the form of a JWT, and not that of a Token. It may still be malformed.
func IsJWT(text string) bool {
	opensObject := strings.HasPrefix(text, "ey") || strings.HasPrefix(text, "ew") // in base64
	return opensObject && strings.Contains(text, ".")
}

var errJWT = errors.New(
	"the token is not a signed JWT, which has three parts with dots between them: it may be cut off or encrypted, or have a malformed or repeated claim")

// ParseJWT reads the claims of a JWT, without verifying it. Their names are case-sensitive and must be unique (RFC 7519,
// sections 4 and 7.3). Its errors do not repeat the text.
func ParseJWT(text string) (JWT, error) {
	if len(text) > MaxJWT {
		return JWT{}, fmt.Errorf(
			"the token has %d bytes, and the limit is %d: let the issuer put fewer groups or claims into it",
			len(text), MaxJWT)
	}
	parts := strings.SplitN(text, ".", 4)
	if len(parts) != 3 || !IsJWT(text) || strings.ContainsAny(text, " \t\r\n") {
		return JWT{}, errJWT
	}
	var claims struct {
		Iss string  `json:"iss"`
		Iat float64 `json:"iat"`
		Nbf float64 `json:"nbf"`
		Exp float64 `json:"exp"`
	}
	payload, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil || json.Unmarshal(payload, &claims) != nil {
		return JWT{}, errJWT
	}
	return JWT{
		Issuer:    claims.Iss,
		Issued:    claimTime(claims.Iat),
		NotBefore: claimTime(claims.Nbf),
		Expires:   claimTime(claims.Exp),
	}, nil
}

// claimTime converts seconds since 1970. It limits them to the year 9999, so that the time can be written as JSON.
func claimTime(seconds float64) time.Time {
	const last = 253402214400
	if seconds == 0 {
		return time.Time{}
	}
	return time.Unix(int64(min(max(seconds, 1), last)), 0).UTC()
}
