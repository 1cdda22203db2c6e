package machinetest

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/cluster/visitorpb"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/machine/visit"
	"github.com/onelease/onelease/test/testkit"
)

// This file has the operator's commands. One that returns an error may still have taken effect.

const commandTimeout = 30 * time.Second

// Command sends a request as a command does that is given the --dir of the leader.
func (w *World) Command(name string, request func(context.Context, *controlplane.Conn) error) (err error) {
	w.Logf("command %s", name)
	defer func() { w.Logf("command %s returned %v", name, err) }()
	leader := w.Leader()
	if leader == nil {
		return controlplane.ErrNoLeader
	}

	ctx, cancel := context.WithTimeout(w.t.Context(), commandTimeout)
	defer cancel()
	client, err := leader.Node().Client().Commander(ctx)
	if err != nil {
		return err
	}
	conn, err := client.AwaitLeader(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	return controlplane.Plain(request(ctx, conn))
}

// Invite is "onelease cluster invite".
func (w *World) Invite(role pki.Role, name string) (token string, err error) {
	err = w.Command("invite", func(ctx context.Context, conn *controlplane.Conn) error {
		reply, err := conn.Invite(ctx, &clusterpb.InviteRequest{Role: string(role), Name: name})
		token = reply.GetToken()
		return err
	})
	if err == nil {
		w.secrets = append(w.secrets, token)
	}
	return token, err
}

// RenewToken puts a new token into the file that the machine's setting join names.
func (m *Machine) RenewToken() error {
	token, err := m.w.Invite(pki.Machine, "")
	if err == nil {
		m.tokenFile = testkit.TempFile(m.w.t, "token", token, 0o600)
	}
	return err
}

// ForgetToken removes the setting join, which has no effect once its token has expired.
func (m *Machine) ForgetToken() { m.tokenFile = "" }

// Join starts a new or removed machine with an empty directory and a new token.
func (m *Machine) Join() error {
	m.Kill()
	return m.JoinWith(m.NewDir())
}

// JoinWith starts a stopped machine in dir, with a new token. The machine then no longer counts as removed.
func (m *Machine) JoinWith(dir string) error {
	if err := m.RenewToken(); err != nil {
		return err
	}
	m.Dir = dir
	m.update(func() {
		m.removedAt = time.Time{}
		m.removing = false
	})
	return m.Start()
}

// Remove is "onelease cluster remove". A running machine keeps running.
func (m *Machine) Remove() error {
	return m.w.Command("remove "+m.Name, func(ctx context.Context, conn *controlplane.Conn) error {
		m.update(func() { m.removing = true })
		_, err := conn.Nodes().RemoveMachine(ctx, &nodepb.RemoveMachineRequest{Name: m.Name})
		if err == nil {
			m.update(func() { m.removedAt = time.Now() })
		}
		return err
	})
}

// Listed reports whether the cluster may still list a part of the machine.
func (m *Machine) Listed() bool {
	leader := m.w.Leader()
	return leader == nil || slices.ContainsFunc(leader.Node().Nodes().GetNodes(), m.has)
}

// Drain is "onelease drain" for the machine.
func (m *Machine) Drain() error {
	return m.w.Command("drain "+m.Name, func(ctx context.Context, conn *controlplane.Conn) error {
		m.update(func() { m.draining = true })
		_, err := conn.Nodes().DrainMachine(ctx, &nodepb.DrainMachineRequest{Name: m.Name})
		return err
	})
}

// Undrain is "onelease undrain" for the machine.
func (m *Machine) Undrain() error {
	return m.w.Command("undrain "+m.Name, func(ctx context.Context, conn *controlplane.Conn) error {
		_, err := conn.Nodes().DrainMachine(ctx, &nodepb.DrainMachineRequest{Name: m.Name, Off: true})
		if err == nil {
			m.update(func() { m.draining = false })
		}
		return err
	})
}

// Choose is "onelease cluster choose".
func (m *Machine) Choose(s *Site) error {
	return m.w.Command("choose "+m.Name, func(ctx context.Context, conn *controlplane.Conn) error {
		m.update(func() { s.live.requested = m })
		defer m.update(func() {
			m.w.noteReasonsLocked(s)
			s.live.requested = nil
		})
		_, err := conn.Nodes().Choose(ctx, &nodepb.ChooseRequest{Backend: m.Name, Destination: s.Keys.Destination.Base32()})
		return err
	})
}

// Lead transfers the leadership to the machine.
func (m *Machine) Lead() error {
	return m.w.Command("transfer "+m.Name, func(ctx context.Context, conn *controlplane.Conn) error {
		_, err := conn.Change(ctx, &clusterpb.ChangeRequest{Kind: clusterpb.ChangeRequest_KIND_TRANSFER, Id: m.Name})
		return err
	})
}

// RemoveDestination is "onelease cluster destination remove", with --yes if isConfirmed.
func (w *World) RemoveDestination(s *Site, isConfirmed bool) error {
	return w.Command("destination remove", func(ctx context.Context, conn *controlplane.Conn) error {
		_, err := conn.RemoveDestination(ctx, &clusterpb.RemoveDestinationRequest{Destination: s.Keys.Destination.Base32(), DeleteKeyFiles: isConfirmed})
		return err
	})
}

// Backup is "onelease backup", which must succeed.
func (w *World) Backup() []byte {
	w.t.Helper()
	var file bytes.Buffer
	testkit.Check(w.t, w.Command("backup", func(ctx context.Context, conn *controlplane.Conn) error {
		_, err := conn.BackupTo(ctx, &file)
		return err
	}))
	return file.Bytes()
}

// Restore is "onelease restore" for the running cluster.
func (w *World) Restore(backup []byte) error {
	return w.Command("restore", func(ctx context.Context, conn *controlplane.Conn) error {
		_, err := conn.RestoreFrom(ctx, backup)
		return err
	})
}

// AddClient is "onelease client add" for a site with pre-shared keys. It must succeed.
func (w *World) AddClient(s *Site, name string) blind.Key {
	w.t.Helper()
	key := blind.NewKey()
	w.secrets = append(w.secrets, key.Base64())
	testkit.Check(w.t, w.changePrivacy(s, privacy.Change{Add: &privacy.Client{Name: name, Key: key}}))
	return key
}

// Revoke is "onelease client revoke".
func (w *World) Revoke(s *Site, client string) error {
	return w.changePrivacy(s, privacy.Change{Revoke: client})
}

func (w *World) changePrivacy(s *Site, change privacy.Change) error {
	return w.Command("client", func(ctx context.Context, conn *controlplane.Conn) error {
		_, err := conn.Nodes().ChangePrivacy(ctx, change.Request(s.Keys.Destination.Base32()))
		return err
	})
}

// Block blocks a visitor of a site on all machines, for good.
func (w *World) Block(s *Site, v *Visitor) error {
	hash := v.host.Destination().Hash()
	return w.Command("block", func(ctx context.Context, conn *controlplane.Conn) error {
		_, err := conn.Visitors().Survey(ctx, &visitorpb.SurveyRequest{Destination: s.Keys.Destination.Base32(), Change: &visitorpb.Change{Visitor: hash[:]}})
		return err
	})
}

// Visit is "onelease doctor --visit" on a running machine.
func (m *Machine) Visit() []visit.Result {
	return testkit.Must(m.process.Load().Visit(m.w.t.Context(), nil))
}
