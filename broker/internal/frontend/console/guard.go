package console

import (
	"mime"
	"net/http"

	"github.com/tidewire/tidewire/broker/internal/frontend/httprules"
)

// refuseCall returns an HTTP status and a reason if a request cannot be a call of the console's own page; otherwise 0.
//
// The type of the body protects older browsers too, which do not say where a request comes from. A page may send JSON
// or an upload to another site only if that site agrees first (CORS), and the console never does.
func refuseCall(r *http.Request, name string) (status int, why string) {
	switch {
	case r.Method != http.MethodPost:
		return http.StatusMethodNotAllowed, "a call needs the method POST"
	case httprules.CrossOrigin(r):
		return http.StatusForbidden, "the request comes from a page of another site"
	case mediaType(r) != "application/json" && !isUpload(r, name):
		return http.StatusUnsupportedMediaType, "a call needs the Content-Type application/json"
	}
	return 0, ""
}

// isUpload reports whether a call carries a raw value after its JSON; see publish.go.
func isUpload(r *http.Request, name string) bool {
	return name == uploadCall && mediaType(r) == uploadType
}

func mediaType(r *http.Request) string {
	kind, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	return kind
}
