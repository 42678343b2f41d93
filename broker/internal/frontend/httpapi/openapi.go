package httpapi

import (
	_ "embed" // for the description
	"net/http"
)

//go:embed openapi.json
var description []byte

// describe answers with the description of the routes. It is the same in every node, so everybody may get it.
func describe(x *exchange) error {
	x.begin(http.StatusOK, "application/json")
	_, _ = x.w.Write(description) // the client may have gone
	return nil
}
