package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/balancer/cluster"
	"github.com/onelease/onelease/internal/cluster/nodepb"
)

func chooseCommand() *cobra.Command {
	var access accessFlags
	cmd := &cobra.Command{
		Use:   "choose MACHINE --dir DIR",
		Short: "Move a site that one machine serves at a time",
		Long: `Choose makes MACHINE the one that serves a site with the setting one-at-a-time. The former
machine first resets its streams, so the two never serve together. Onelease copies no data: bring
the application on MACHINE up to date first. If its services are still unhealthy after 30 s, the
site moves to a healthy machine again.

Exit codes: 0 success; 1 failure; 2 invalid usage.`,
		Example: `  onelease cluster choose west --dir site
  onelease cluster choose west --destination chat --dir site`,
		Args: oneArg("machine's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			var reply *nodepb.ChooseReply
			err := access.commandLeader(cmd, func(ctx context.Context, leader *cluster.Conn) (err error) {
				reply, err = leader.Nodes().Choose(ctx, &nodepb.ChooseRequest{Backend: args[0], Destination: access.destination})
				return explainOldLeader(err)
			})
			if err != nil {
				return err
			}
			if problem := reply.GetServiceError(); problem != "" {
				fmt.Fprintf(cmd.ErrOrStderr(), "%s is not healthy yet: %s\n", args[0], problem)
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "Machine %s is chosen.\n", args[0])
			return err
		},
	}
	access.add(cmd)
	access.addDestination(cmd, "to move; by default the first")
	return cmd
}
