package main

// productEdits change the product in every build of the simulator.
var productEdits = []edit{
	// A partition remembers ids for longer than a seed takes, which would hide all faults of sources. So in a stream
	// with this id window (noIDWindow in the tests), ids count for 1 ms.
	atStart("broker/internal/engine/idwindow.go", "(p *Producer) setWindows(batch *Batch)",
		`if p.part.Stream().IDWindow.Seconds() == 1111 { batch.Window = 1e6; return }`),
}
