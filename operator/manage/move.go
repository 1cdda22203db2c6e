package manage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/machine/backendprocess"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/nodepb"
)

// moveSilenceTimeout is how long the leader may send no progress.
const moveSilenceTimeout = 30 * time.Second

const unknownOutcome = "one machine still has all data; onelease status names it"

// A MoveObserver gets the progress of one move of a site's data after another.
type MoveObserver func(*nodepb.CarryProgress)

// Choose makes one machine serve a site, or all of them. It first moves the site's data, unless the request drops that.
func (t Target) Choose(ctx context.Context, request *nodepb.ChooseRequest, observe MoveObserver) (reply *nodepb.ChooseReply, err error) {
	if !request.GetAll() && !request.GetDropData() {
		move := &nodepb.CarryRequest{Destination: request.GetDestination(), To: request.GetBackend()}
		if err := t.move(ctx, move, observe); err != nil {
			return nil, err
		}
	}

	err = t.Command(ctx, func(ctx context.Context, leader *controlplane.Conn) error {
		reply, err = leader.Nodes().Choose(ctx, request)
		return err
	})
	return reply, err
}

// move has the leader move the data that a drain or a choice would leave behind. Timeout limits only the search for the leader.
func (t Target) move(ctx context.Context, request *nodepb.CarryRequest, observe MoveObserver) error {
	return t.Command(ctx, func(_ context.Context, leader *controlplane.Conn) error {
		watched, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		watchdog := time.AfterFunc(moveSilenceTimeout, func() { cancel(errors.New("the leader has stopped responding")) })
		defer watchdog.Stop()

		stream, err := leader.Nodes().Carry(watched, request)
		isMoving := false
		for err == nil {
			var progress *nodepb.CarryProgress
			progress, err = stream.Recv()
			if err == nil {
				watchdog.Reset(moveSilenceTimeout)
			}
			if progress.GetSite() != "" {
				isMoving = progress.GetFailure() == "" && !progress.GetDone()
				observe(progress)
			}
		}

		switch {
		case err == io.EOF:
			return nil
		case ctx.Err() != nil:
			return errors.New("interrupted: " + unknownOutcome)
		case watched.Err() != nil:
			return fmt.Errorf("%w: %s", context.Cause(watched), unknownOutcome)
		case status.Code(err) == codes.Unavailable && isMoving:
			return errors.New("the connection to the leader broke: " + unknownOutcome)
		}
		return err
	})
}

// chooseTimeout lets a new machine build its tunnels.
const chooseTimeout = 2 * time.Minute

// ChooseRestored makes the machine in dir serve a site whose data has been restored there. It retries until the leader agrees.
func ChooseRestored(ctx context.Context, dir string, restored backendprocess.RestoreTarget) (reply *nodepb.ChooseReply, err error) {
	if dir == "" {
		return nil, errors.New("only --dir identifies this machine")
	}

	request := &nodepb.ChooseRequest{Destination: restored.Address, Backend: restored.Machine, DropData: true}
	err = Target{Dir: dir, Timeout: chooseTimeout}.Command(ctx, func(ctx context.Context, leader *controlplane.Conn) error {
		for {
			reply, err = leader.Nodes().Choose(ctx, request)
			if err == nil || !retry.Sleep(ctx, time.Second) {
				return err
			}
		}
	})
	return reply, err
}
