package explain

// Errors of the command line's connections.
const (
	Refused        ID = 5001
	UnknownHost    ID = 5002
	Timeout        ID = 5003
	NotTidewire    ID = 5004
	TLSOnPlain     ID = 5005
	VersionGap     ID = 5006
	Unreachable    ID = 5007
	Disconnected   ID = 5008
	BadAddress     ID = 5009
	NotConnected   ID = 5010
	NoAdminService ID = 5011
	AdminElsewhere ID = 5012
	NoTLS          ID = 5013
	Untrusted      ID = 5014
	BadProof       ID = 5015
	LoginFailed    ID = 5016
	LoginEnded     ID = 5017
)

var connectionEntries = []Entry{
	{Refused, "connection refused",
		"The machine answers, but no process listens on that port.",
		"Check that the node is running and that this is its address. `tidewire health --wait 30s` waits for a node that starts. " +
			"`tidewire context ls` shows the address in use, and --server or TIDEWIRE_SERVER names another. " +
			"`tidewire dev` starts a node to try things on."},
	{UnknownHost, "unknown host",
		"The name of the machine does not resolve to an address.",
		"Check the name. --server and TIDEWIRE_SERVER take HOST:PORT, such as 127.0.0.1:7420."},
	{Timeout, "no answer in time",
		"The node did not answer within --timeout, or the network did not deliver the answer. " +
			"The reason can also be a packet filter that drops packets, or a server of another protocol that waits for more input.",
		"Check that the node is running and not overloaded. Its log says more. A longer --timeout waits longer."},
	{NotTidewire, "not a Tidewire node",
		"Another server listens on that port, such as an HTTP, SSH or database server. It does not answer in the Tidewire protocol. " +
			"A load balancer or a port-forward that reaches no node looks the same.",
		"Check the port. A node listens on 7420, unless --listen names another. Behind a proxy, check that a node is ready."},
	{TLSOnPlain, "the port requires TLS",
		"The port requires TLS, and the command connected without it.",
		"Give the directory with your certificates with --certs or TIDEWIRE_CERTS, or a token with --token-file or TIDEWIRE_TOKEN, or run `tidewire login`. " +
			"`tidewire context add` remembers them together with the address."},
	{VersionGap, "no common protocol version",
		"There is no version of the protocol that both the node and this binary support.",
		"Compare `tidewire version` here and on the node, and update the older binary."},
	{Unreachable, "the machine cannot be reached",
		"There is no route to the machine's network, or a router says that the machine cannot be reached.",
		"Check the address, and check that this machine is connected to the right network."},
	{Disconnected, "connection lost",
		"The connection ended before the answer was complete, because the node stopped or the network failed.",
		"Try again. The node's log says whether the node closed the connection, and why."},
	{BadAddress, "invalid address",
		"The given address is not HOST or HOST:PORT.",
		"Give HOST:PORT, such as 127.0.0.1:7420, with --server, TIDEWIRE_SERVER or a context."},
	{NotConnected, "no connection",
		"The command could not connect, for the reason that the message gives.",
		"Correct that, or name another node with --server or TIDEWIRE_SERVER."},
	{NoAdminService, "no admin service",
		"The node does not support this request of the admin API, because it runs another version.",
		"Compare `tidewire version` here and on the node, and update the older binary."},
	{AdminElsewhere, "admin address not reached",
		"The node serves the admin API, metrics and health at an address of its own (`admin.listen`). The address that it names cannot be reached from here, or leads to another cluster. " +
			"Usually there is a port mapping, tunnel or proxy between this machine and the node.",
		"Give the address that leads to `admin.listen` from here: `--server ADDRESS`. " +
			"A command that also talks to the port of the clients, such as `tidewire stream rm`, takes both addresses with a comma between them. So does a context."},
	{NoTLS, "the node does not use TLS",
		"The command has certificates or a token, so it uses TLS, but the node has no certificates. It sends a token only with TLS.",
		"A node without TLS needs no login, --certs, --token-file, TIDEWIRE_CERTS or TIDEWIRE_TOKEN. Leave them out, or give the address of a node with TLS."},
	{Untrusted, "the node's certificate is not accepted",
		"The node's certificate is from another CA than the certificates or the token of the command, or it has expired. " +
			"The node may belong to another cluster, or something else may answer in its place.",
		"Check the address, and use the certificates or a token of that cluster. With a JWT or a login, give the cluster's ca.crt with --ca. " +
			"`tidewire cert ls` shows which CA a directory has, and when certificates expire."},
	{BadProof, "the certificates or the token cannot be used",
		"The directory of certificates or the token that the command was given is missing, corrupt or expired. The message says what is wrong.",
		"Make a certificate with `tidewire cert client NAME`, renew it with `tidewire cert renew`, or make a token with `tidewire token create NAME`."},
	{LoginFailed, "the sign-in failed",
		"`tidewire login` got no token from the issuer that the nodes can use. The message says why.",
		"Run `tidewire login` again, and confirm the code in time. If the issuer refuses the client, let the operator check client-id, scopes and resource in auth.issuers."},
	{LoginEnded, "the sign-in cannot be renewed",
		"The token of `tidewire login` has expired, and the issuer gives no new one: the session there has ended, or the issuer is down.",
		"If the issuer is down, try again when it answers. Otherwise run `tidewire login` again. Commands that are still running then continue."},
}
