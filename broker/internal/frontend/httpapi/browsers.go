package httpapi

import (
	"net/http"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/frontend/httprules"
	"github.com/tidewire/tidewire/internal/network/hostcheck"
	"github.com/tidewire/tidewire/proto/wire"
)

// admit sets the CORS headers, and returns an error if the node does not serve the request. Only a page of an origin in
// the setting http.origins may read the response.
func (x *exchange) admit() error {
	h := x.w.Header()
	// a request without CORS, such as that of an image, may not say where it comes from
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Vary", "Origin")
	if x.originAllowed() {
		h.Set("Access-Control-Allow-Origin", x.r.Header.Get("Origin"))
		h.Set("Access-Control-Allow-Credentials", "true") // the user's certificate
		h.Set("Access-Control-Expose-Headers",
			"ETag, Link, Retry-After, Tidewire-Next-Offset, Tidewire-High-Watermark, Tidewire-Log-Start")
	}
	return x.checkAllowed()
}

// checkAllowed returns an error if the node's current settings forbid the request.
func (x *exchange) checkAllowed() error {
	cfg := x.env.Config()
	onClientPort, _ := x.conn.(interface{ AdminElsewhere() string })
	switch {
	case cfg.HTTPOff:
		return refusal(http.StatusNotFound, wire.CodeUnsupported,
			"the HTTP API is off on this node, by the setting http.off")
	case cfg.AdminAddress != "" && onClientPort.AdminElsewhere() == "":
		// an operator may have opened that address for metrics alone
		return refusal(http.StatusMisdirectedRequest, wire.CodeUnsupported,
			"this is the admin address: the HTTP API is on the port for clients, "+x.env.Address)
	case x.env.Certs == nil && !hostcheck.Known(x.r.Host, x.env.Hosts()):
		return refusal(http.StatusMisdirectedRequest, wire.CodeDenied, httprules.UnknownHost)
	case httprules.CrossOrigin(x.r) && !x.originAllowed():
		return refusal(http.StatusForbidden, wire.CodeDenied,
			"the request comes from a page of another site: the setting http.origins names those that may use the HTTP API")
	}
	return nil
}

// originAllowed reports whether the request's Origin is in the setting http.origins.
func (x *exchange) originAllowed() bool {
	origin := x.r.Header.Get("Origin")
	if origin == "" {
		return false
	}
	named, _ := hostcheck.Origins(x.env.Config().HTTPOrigins) // the node has validated them
	return slices.Contains(named, origin)
}

// preflight answers a browser that asks whether a page may make a request. The browser accepts the answer only if admit
// has allowed the origin.
func (x *exchange) preflight(methods string) {
	h := x.w.Header()
	h.Set("Access-Control-Allow-Methods", methods)
	h.Set("Access-Control-Allow-Headers",
		"Authorization, Cache-Control, Content-Type, If-Match, If-None-Match, Last-Event-ID, traceparent, tracestate")
	h.Set("Access-Control-Max-Age", "600")
	x.w.WriteHeader(http.StatusNoContent)
}
