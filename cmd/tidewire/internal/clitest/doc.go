// Package clitest has the helpers that the tests of the command packages share. Only tests import it.
package clitest
