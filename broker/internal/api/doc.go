// Package api has the plain types in which the front ends and the parts of a node talk to each other.
//
// Nodes exchange many of them as JSON, and broker/admin exports them as aliases. So a field keeps its name and type.
package api
