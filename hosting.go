package onelease

import (
	"github.com/onelease/onelease/internal/site"
)

type (
	// A Hosting runs many short-lived Destinations on the same routers. Open adds one, and Lookup
	// resolves names. It stores no keys, and is safe for concurrent use.
	Hosting = site.Hosting
	// HostingConfig has a Hosting's routers, policy and quotas.
	HostingConfig = site.HostingConfig
	// A RemoteFrontend is a frontend process that takes guests, for HostingConfig.Frontends.
	RemoteFrontend = site.RemoteFrontend
	// An Opening describes a Destination for Hosting.Open: its Keys, its I2CP Options, and whether to
	// Publish it. The zero value is a new, unpublished one.
	Opening = site.Opening
	// A Hosted is one open Destination. Its Host listens and dials until Close.
	Hosted = site.Hosted
	// RouterStatus is the status of one of a Hosting's routers.
	RouterStatus = site.RouterStatus
)

// Errors of Hosting.Open, besides ErrConfig and net.ErrClosed.
var (
	// ErrHosted means that the Destination is already open.
	ErrHosted = site.ErrHosted
	// ErrQuota means that an owner, or the Hosting, has as many Destinations as it may.
	ErrQuota = site.ErrQuota
	// ErrOption means that an I2CP option is invalid. The message names it.
	ErrOption = site.ErrOption
	// ErrRefused means that all routers refuse the Destination.
	ErrRefused = site.ErrRefused
)

// NewHosting returns a Hosting without Destinations. The error is ErrConfig.
func NewHosting(cfg HostingConfig) (*Hosting, error) { return site.NewHosting(cfg) }
