package synod

import (
	"context"
	"time"
)

// turns has one element for each caller that is running. Further ones wait in the order of their arrival.
type turns chan struct{}

// enter waits for a turn. A timeout of 0 means no limit.
func (t turns) enter(ctx context.Context, timeout time.Duration) error {
	select {
	case t <- struct{}{}:
		return nil
	default:
	}
	select {
	case t <- struct{}{}:
		return nil
	case <-expiry(timeout):
		return waitedTooLong()
	case <-ctx.Done():
		return canceled(ctx)
	}
}

func (t turns) leave() { <-t }

// expiry delivers a value after the timeout, or never if that is 0.
func expiry(timeout time.Duration) <-chan time.Time {
	if timeout == 0 {
		return nil
	}
	return time.After(timeout)
}

func waitedTooLong() *Error {
	return newError(ErrUnavailable, "timeout", "the call has waited too long for its turn in the client")
}
