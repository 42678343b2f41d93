// Package serve has the commands that configure and run nodes: config, demo, dev, generate and server.
package serve
