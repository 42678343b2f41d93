// Package httprules has the rules that the console and the HTTP API share.
package httprules

import "net/http"

// A page of another site can make a browser send requests to a node that the site itself cannot reach. The browser even
// adds the user's certificate. CrossOrigin and package hostcheck recognize such requests.

// UnknownHost says why a node refuses a request for which hostcheck.Known is false.
const UnknownHost = "this node has no certificates, so it serves HTTP only under names that it knows: " +
	"use its IP address, or add the name to the setting console.hosts"

var sameOrigin = http.NewCrossOriginProtection()

// CrossOrigin reports whether a browser says that a page of another origin has caused a request.
func CrossOrigin(r *http.Request) bool {
	// Check lets every GET pass
	return sameOrigin.Check(&http.Request{Method: http.MethodPost, Host: r.Host, URL: r.URL, Header: r.Header}) != nil
}
