// Package api has the plain types in which the parts of a node and the admin front end speak to each other. It does no I/O.
//
// Many of them travel between nodes as JSON, and broker/admin has released them. So they may gain fields, but never
// lose or rename one.
package api
