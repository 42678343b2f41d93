package gateway

var NATSAdvertised = natsAdvertised
