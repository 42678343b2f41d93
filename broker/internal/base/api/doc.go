// Package api has the plain data types that the parts of a node and the admin front end exchange. It does no I/O.
//
// Many of them travel between nodes as JSON, also to nodes of earlier releases. So they may gain fields, but never lose
// or rename one.
package api
