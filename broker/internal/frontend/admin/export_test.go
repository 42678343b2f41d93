package admin

const CallRefusals = callRefusals
