//go:build curl

package test

func init() { withCurl = true }
