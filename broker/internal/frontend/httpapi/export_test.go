package httpapi

import "strings"

// Routes returns the query parameters of each route, by its method and path.
func Routes() map[string][]string {
	all := make(map[string][]string)
	for _, r := range routes {
		all[r.method+" "+r.path] = strings.Fields(r.parameters)
	}
	return all
}

// RouteOf returns the path of the route that serves a request, or "".
func RouteOf(method, path string) string {
	for _, r := range routes {
		if _, ok := r.match(path); ok && r.method == method {
			return r.path
		}
	}
	return ""
}
