// Package env has what every part of a node needs: Env, with the settings, the identity, the log and the catalog. It is
// also the one place where errors get their codes (errors.go).
package env
