package cli

import (
	"fmt"
	"strings"

	"github.com/tidewire/tidewire/internal/text/prose"
)

// UseWildcard is the advice of WarnOfComma for a command that takes one filter.
const UseWildcard = "use a wildcard, or run the command once for each"

// WarnOfComma warns if a filter has a comma, which is valid but often meant as a list. todo tells the user how to
// give several filters.
func (a *App) WarnOfComma(filter, todo string) {
	if strings.Contains(filter, ",") {
		fmt.Fprintf(a.Err, "%s is one subject, with its comma; for several, %s\n", prose.QuoteArg(filter), todo)
	}
}
