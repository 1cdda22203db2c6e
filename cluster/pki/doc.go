// Package pki implements the cluster's certificate authority, the identities in its certificates,
// and mutual TLS between nodes. It opens no sockets, has no command line, and keeps no list of
// members: services use PeerIdentity to decide what a peer may do.
//
// The first balancer creates the CA and issues itself a certificate:
//
//	ca, err := pki.NewCA(pki.NewCluster())
//	err = ca.SaveSealed(dir, seal)
//	key, err := pki.NewKey()
//	id := pki.Identity{Cluster: ca.Cluster(), Role: pki.Balancer, Name: "b1"}
//	cert, err := ca.Issue(id, key.Public(), pki.DefaultLife, time.Now())
//	node, err := pki.NewCredentials(key, cert, ca.CertPEM())
//	err = node.Save(dir)
//
// Each node then runs with the files in its directory:
//
//	files, err := pki.NewReloader(dir)
//	server := grpc.NewServer(grpc.Creds(credentials.NewTLS(pki.ServerTLS(files))))
//
// This package is unsupported: any release may change, move or delete it.
//
// # Identities
//
// A peer is identified by the {cluster, role, name} URI in its certificate, not by its address:
// addresses change, and the cluster does not control host names. The host name verification of
// crypto/tls is therefore disabled, and VerifyConnection checks each connection against the CA, the
// cluster, the role, and the name if one is expected. It also runs on resumed sessions.
//
// # Joining
//
// A node joins with a Token, which carries a secret and pins the CA's public key. The new node
// connects to a balancer with JoinTLS, which authenticates the server by that pin alone. The node
// then uses the secret to prove that the CSR is its own, and the balancer signs the CSR. The
// replicated state needs only the secret's digest. The secret is derived from the CA's key, so
// write access to that state is not enough to create a token.
//
// # Files
//
// A CA consists of ca.crt and ca.key.sealed, which only a 32-byte Seal opens; earlier versions
// wrote an unsealed ca.key. A node has node.crt, node.key and ca.crt. All are PEM. The keys have
// mode 0600, and are refused if others can read them. ca.crt may hold several certificates while a
// CA is being replaced.
package pki
