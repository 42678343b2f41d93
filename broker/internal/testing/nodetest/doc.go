// Package nodetest starts nodes for tests, and speaks each protocol to them. Only tests import it.
package nodetest
