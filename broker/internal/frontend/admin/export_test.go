package admin

const CallRefusals = maxRefusedCalls
