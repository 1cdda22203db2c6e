package main

import (
	"github.com/spf13/cobra"

	"github.com/onelease/onelease/machine/frontendprocess"
)

// frontendFlags holds the flags of the frontend command.
type frontendFlags struct {
	file   configFile
	values *frontendprocess.Config
	log    logFlag
}

func frontendCommand() *cobra.Command {
	f := frontendFlags{values: frontendprocess.Default()}
	cmd := &cobra.Command{
		Use:   "frontend --dir DIR",
		Short: "Run a frontend, which connects one router to a cluster",
		Long: `Frontend connects one router to a cluster, until SIGINT or SIGTERM. For each of the
cluster's Destinations it holds a session at the router, passes packets to and from the
backends over SAM, and reports tunnels to the leader. --dir comes from "onelease cluster
join" with a frontend's token.

--router DIR names an i2pd 2.54 or later by its data directory, which is recommended. It
becomes an edge: the only peer of an embedded Onelease router. For a running Onelease
router give its access file, or "own" to embed one that connects directly. That needs
--allow-direct on the public network, and in a cluster with edges. Packets
then stay encrypted, and the frontend has no key for them. On either kind of router,
backends learn the --sam address from the cluster. The next three paragraphs apply only
to stock routers.

Run a stock router on the same machine, because I2CP carries keys unencrypted. A --member
(the default) serves visitors, and a --publisher publishes the LeaseSet. A cluster needs
at least one of each. A --refuge is a standby router: after a member is lost, it takes
the visitors that the others could not serve for minutes. The router's version is
detected automatically.

Backends attach at --sam with TLS and a backend's certificate. On the loopback, backends
of the first Destination need neither.

--guests lets other programs, such as "onelease sam", open their own Destinations on
this router, in this frontend's roles. --guests-of restricts who may do so.

--config names a file with the same settings, which flags override: see "onelease config
example frontend".

The certificate is renewed automatically, and SIGHUP reloads it. Without a balancer the
frontend keeps serving until its last LeaseSet expires: its status gives the time.`,
		Example: `  onelease frontend --dir router-1 --router /var/lib/i2pd --sam 10.0.0.5:7670
  onelease frontend --dir /var/lib/onelease/router-1 --router 127.0.0.1:7654 --sam 127.0.0.1:7670
  onelease frontend --dir router-3 --router 127.0.0.1:7674 --publisher --dont-publish auto
  onelease frontend --dir router-1 --sam 10.0.0.5:7670 --router-user u --router-password-file /etc/onelease/i2cp
  onelease frontend --dir router-1 --member --sam 10.0.0.5:7670 --guests 10.0.0.5:7671 --guests-of sam-1
  onelease frontend --dir router-1 --router /var/lib/onelease/router/router.access --sam 10.0.0.5:7670
  onelease frontend --config /etc/onelease/frontend.toml`,
		Args: noArgs,
		RunE: f.run,
	}
	f.file.add(cmd, f.values)
	f.log.add(cmd)
	return cmd
}

func (f *frontendFlags) run(cmd *cobra.Command, _ []string) error {
	file := frontendprocess.Default()
	if err := f.file.readChecked(cmd, file); err != nil {
		return err
	}
	log, err := f.log.logger(cmd)
	if err != nil {
		return err
	}
	p, err := frontendprocess.Open(file, log)
	if err != nil {
		return startError(cmd, err)
	}
	defer p.Close()
	markStarted(cmd)
	return p.Run(cmd.Context(), func() error { return f.file.reload(cmd, file, frontendprocess.Default(), p.ReloadCertificate) })
}
