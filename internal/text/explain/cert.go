package explain

// Errors of `tidewire cert`.
const (
	CertFailed  ID = 6060
	CertExists  ID = 6061
	NoCAKey     ID = 6062
	UnknownCert ID = 6063
)

var certEntries = []Entry{
	{CertFailed, "certificate not made",
		"The command could not make, renew or list certificates, for the reason that the message gives.",
		"Correct that and try again. `tidewire cert` never replaces a private key or a CA."},
	{CertExists, "the certificate exists",
		"The directory has a CA or a certificate already. The command changed nothing.",
		"Use it, or renew it with `tidewire cert renew`. For a new private key, first remove or rename the directory of that node or client."},
	{NoCAKey, "no key of a CA",
		"The directory has no ca.key. Only this key makes and renews the certificates of a cluster.",
		"Run the command where ca.key is, and name that directory with --certs. " +
			"For a new cluster, `tidewire cert init` makes a CA."},
	{UnknownCert, "no such certificate",
		"The directory has no certificate of a node or client with this name.",
		"`tidewire cert ls` lists the certificates."},
}
