package console

import (
	"mime"
	"net/http"

	"github.com/tidewire/tidewire/broker/internal/frontend/httprules"
)

// refuseCall returns why a request cannot be a call of the console's own page, or 0.
//
// The type of the body protects older browsers too, which do not say where a request comes from. A page may send JSON to another site only if
// that site agrees first (CORS), and the console never does.
func refuseCall(r *http.Request) (status int, why string) {
	kind, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	switch {
	case r.Method != http.MethodPost:
		return http.StatusMethodNotAllowed, "a call needs the method POST"
	case httprules.CrossOrigin(r):
		return http.StatusForbidden, "the request comes from a page of another site"
	case kind != "application/json":
		return http.StatusUnsupportedMediaType, "a call needs the Content-Type application/json"
	}
	return 0, ""
}
