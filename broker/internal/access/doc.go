// Package access decides who a client is (prove.go) and what it may do (authorize.go), and writes the audit log
// (audit.go).
package access
