package issuers

import (
	"context"
	"encoding/json/v2"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/auth/creds"
)

// An issuer without a url in its settings is a "followed" issuer: the node takes the URL from its own token, which
// usually comes from Kubernetes. An administrator can change that URL. New pods then get tokens with the new URL at
// once. Other pods, including the node, get them when the kubelet next replaces their tokens.

const (
	// earlierURLsLast is how long a URL counts after the issuer has changed it. The kubelet replaces a token after 24
	// hours at the latest.
	earlierURLsLast = 25 * time.Hour
	// maxURLs is how many URLs of one issuer count at a time.
	maxURLs = 8
	// kubernetesKeys is the path at which the API server of Kubernetes serves its keys.
	kubernetesKeys = "/openid/v1/jwks"
)

// FollowedURL is a value of the claim iss that an issuer has or had.
type FollowedURL struct {
	URL   string    `json:"url"`
	Until time.Time `json:"until,omitzero"` // zero while the issuer has it
}

func hasURL(all []FollowedURL, url string) bool {
	return slices.ContainsFunc(all, func(one FollowedURL) bool { return one.URL == url })
}

// follows reports whether the node finds the issuer's URL by itself.
func (is *issuer) follows() bool { return is.URL == "" }

// url returns the newest URL of the issuer.
func (is *issuer) url() string {
	if is.follows() {
		return is.known.Load().URLs[0].URL
	}
	return is.URL
}

// acceptedURLs returns the URLs that the node accepts for a followed issuer: the current ones that are not empty, and
// those in last that have not expired.
func (is *issuer) acceptedURLs(last []FollowedURL, current ...string) (all []FollowedURL) {
	if !is.follows() {
		return nil
	}
	for _, url := range current {
		if url != "" && !hasURL(all, url) {
			all = append(all, FollowedURL{URL: url})
		}
	}
	now := time.Now().UTC()
	for _, earlier := range last {
		// The URL was current at the last refresh, so its grace period starts now. If it is still current, all already
		// has it without an end, and this copy is dropped.
		if earlier.Until.IsZero() {
			earlier.Until = now.Add(earlierURLsLast)
		}
		if now.Before(earlier.Until) && !hasURL(all, earlier.URL) {
			all = append(all, earlier)
		}
	}
	return all[:min(len(all), maxURLs)]
}

// awaitURL lets the followed issuers refresh, because one of them may have changed to this URL.
func (s *Set) awaitURL(ctx context.Context, url string) {
	for _, is := range s.all {
		if !is.follows() || is.recentlyMissing(url) {
			continue
		}
		answered := is.requestRefresh().await(ctx)
		if s.issuerByURL(url) != nil {
			return
		}
		// Only an answer proves that the issuer lacks the URL. After a failed refresh, the next token may try again.
		if answered {
			is.noteMissing(url)
		}
	}
}

// issuerIn returns the claim iss of the token in a file.
func issuerIn(path string) (string, error) {
	text, err := readText(path)
	if err != nil {
		return "", err
	}
	own, err := creds.ParseJWT(creds.Trim(string(text)))
	if err != nil || own.Issuer == "" {
		return "", fmt.Errorf("%s has no JWT that names its issuer: set url", path)
	}
	return own.Issuer, nil
}

// announcedURL returns the URL that the API server of Kubernetes puts into new tokens. It returns "" if the keys come
// from elsewhere, or if the server does not tell: the node's own token then shows a change later.
func (f *fetcher) announcedURL(ctx context.Context) string {
	server, isKubernetes := strings.CutSuffix(f.Keys, kubernetesKeys)
	if !isKubernetes || f.KeysAreFile() {
		return ""
	}
	var document struct {
		Issuer string `json:"issuer"`
	}
	text, err := f.get(ctx, server+"/.well-known/openid-configuration")
	if err != nil || json.Unmarshal(text, &document) != nil {
		return ""
	}
	return document.Issuer
}
