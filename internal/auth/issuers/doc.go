// Package issuers verifies the JWTs of OIDC issuers, and keeps their public keys current.
//
// Keys come only from the file or the URL in the settings, or from the URL that the issuer's discovery document names.
// No header of a token can name a key's source. One goroutine for each issuer fetches them (Set.Run), so a verification
// does no I/O. The last good keys stay in use while the issuer is down, and a Store keeps them for the next start.
// A node that cannot reach the issuer takes over the keys that another node has read from the same URL.
//
// No error of this package contains a token.
package issuers
