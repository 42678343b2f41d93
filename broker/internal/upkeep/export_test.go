package upkeep

func (kp *Keeper) ClocksAgree() bool { return kp.clocksAgree() }
