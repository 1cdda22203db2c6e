package healthcheck

// A Step is planned work for which an application is stopped.
type Step int

// The steps.
const (
	Release Step = iota
	Backup
	Restart
	Restore
)

// A Pause is the failure of an application that is stopped for a Step. It matches ErrBusy.
type Pause struct {
	Step Step
	Text string
}

func (p Pause) Error() string { return p.Text }

func (p Pause) Unwrap() error { return ErrBusy }

// A ServiceError is the failure of one of several services.
type ServiceError struct {
	Service string
	Err     error
}

func (e ServiceError) Error() string { return "service " + e.Service + ": " + e.Err.Error() }

func (e ServiceError) Unwrap() error { return e.Err }
