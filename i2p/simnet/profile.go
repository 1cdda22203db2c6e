package simnet

import (
	"time"

	"github.com/onelease/onelease/i2p/i2cp"
)

// A Profile describes the behaviour of a router implementation. The comments name the source file
// of i2pd or Java I2P for each value; "observed" marks measurements on private networks of stock
// routers.
type Profile struct {
	// Name is shown in statistics.
	Name string
	// APIVersion is the version in SetDate. If it is empty, the client's version is echoed.
	APIVersion string

	I2CP    I2CPRules
	Publish PublishRules
	Ratchet RatchetRules
	Leases  LeaseRules
	Kept    KeptRules
	Streams StreamRules
	Pings   PingRules
}

// I2CPRules are a router's rules for its I2CP clients.
type I2CPRules struct {
	// AnswerWithin is how long a client may take to answer a LeaseSet request.
	AnswerWithin time.Duration
	// Unanswered is how many consecutive requests may stay unanswered; one more closes the session.
	Unanswered int
	// InvalidEnds closes a session that installs an invalid LeaseSet. Otherwise the LeaseSet is
	// silently dropped, and the timer for the answer keeps running.
	InvalidEnds bool
	// DateWithin is how much a session configuration's date may differ from the router's clock; 0
	// means no limit.
	DateWithin time.Duration
	// DontPublishInverted publishes with "i2cp.dontPublishLeaseSet=true", and does not with
	// "false".
	DontPublishInverted bool
	// LooksUpOptions returns the options of a LeaseSet to clients that ask for them (proposal 167).
	// Otherwise such lookups fail, or close the connection if LookupEnds is set.
	LooksUpOptions, LookupEnds bool
	// FailedLookups is how often a session's lookups of one Destination may fail before the router
	// answers them without asking the netDB; 0 means no limit. It forgets a session's failures
	// ForgetFailures after the first one.
	FailedLookups  int
	ForgetFailures time.Duration
	// Limits is the answer to GetBandwidthLimits. If it is zero, the router does not answer.
	Limits i2cp.BandwidthLimits
	// SharedStore lets all clients of the router find each other's LeaseSets, published or not, and
	// those that other clients have looked up.
	SharedStore bool
	// Loopback delivers messages to the router's own clients without a tunnel, unless
	// RouterConfig.NoLoopback is set.
	Loopback bool
	// Offline accepts a session that is signed with a transient key.
	Offline bool
	// Disconnects sends a Disconnect before the connection is closed.
	Disconnects bool
}

// PublishRules describe how a router publishes a LeaseSet in the netDB.
type PublishRules struct {
	// First is the delay after a LeaseSet was installed.
	First time.Duration
	// MinInterval is the minimum time between two stores.
	MinInterval time.Duration
	// WholeInterval delays a LeaseSet that comes too soon by a whole MinInterval, and the next
	// LeaseSet restarts that delay. Otherwise it waits for the rest of the interval.
	WholeInterval bool
	// Confirm is how long a floodfill may take to confirm.
	Confirm time.Duration
	// RetryUnready tries again, after Confirm, if there were no tunnels.
	RetryUnready bool
	// Resends repeats an unconfirmed or unverified store immediately, regardless of MinInterval,
	// unless the client has since installed a newer LeaseSet, which is published on the normal
	// schedule.
	Resends bool
	// Verify is when the router looks up its LeaseSet in the netDB, with a random delay of up
	// to VerifyJitter. VerifyAgain is the interval after a success (0: never).
	Verify, VerifyJitter, VerifyAgain time.Duration
	// VerifyBytes compares all bytes. Otherwise a LeaseSet with the same or a later date is enough.
	VerifyBytes bool
}

// RatchetRules describe how a router keeps end-to-end sessions.
type RatchetRules struct {
	// Hybrid supports encryption types 5 to 7, and uses them if both LeaseSets have one.
	Hybrid bool
	// OneHybridReply makes all but the first reply in a handshake of those types unreadable, as in
	// i2pd 2.59.
	OneHybridReply bool
	// Inactive is the silence after which a sender starts a new session, if the old one is
	// older than Takeover.
	Inactive time.Duration
	// Takeover is the age from which a new incoming session replaces one with the same static
	// key.
	Takeover time.Duration
	// NewInterval is the minimum time between two incoming new sessions of a Destination; 0 means
	// no limit.
	NewInterval time.Duration
	// SilentUntilReply drops messages that are sent between the first message of a new session and
	// the reply to it. Otherwise each starts another new session.
	SilentUntilReply bool
	// AckInterval is how often a sender asks for an acknowledgement, 0 is never. After
	// AckAttempts unanswered ones, AckRetry apart, it chooses another lease.
	AckInterval, AckRetry time.Duration
	AckAttempts           int
	// Confirm is how long a bundled LeaseSet may stay unacknowledged before it is sent again
	// and another lease is chosen.
	Confirm time.Duration
	// BundlesUntilThen bundles the LeaseSet with every message until it is acknowledged.
	BundlesUntilThen bool
	// NeverBundles sends no LeaseSet with messages, so that peers know only the published one. No
	// real router does that; it shows what per-router LeaseSets are for.
	NeverBundles bool
	// ChecksBundledKey refuses an unknown LeaseSet whose key is not the session's.
	ChecksBundledKey bool
	// Idle is the time without a received message, and IdleSending without a sent one, after which
	// a session expires. Establish is how long a session waits for the next message after its reply
	// was sent; 0 means Idle.
	Idle, IdleSending, Establish time.Duration
	// Cleanup is the interval of these checks, with a random addition of up to CleanupJitter.
	Cleanup, CleanupJitter time.Duration
	// Unreplied is how long a new session waits for its reply.
	Unreplied time.Duration
}

// LeaseRules describe how a router chooses among a peer's leases.
type LeaseRules struct {
	// Keep is how long a chosen lease is used, and KeepMessages for how many messages; 0 means
	// until it expires.
	Keep         time.Duration
	KeepMessages int
	// NearEnd is the remaining lifetime below which a lease is used only if there is no other.
	NearEnd time.Duration
	// PastEnd is how long after its expiry a lease is still used like others, and Grace how long it
	// is used if there is no other.
	PastEnd, Grace time.Duration
	// NearLooksUp looks up the LeaseSet again if all its leases are about to expire. i2pd's streams
	// do that (Streaming.cpp, UpdateCurrentRemoteLease). Its I2CP clients, on which the profiles
	// were measured, do not (I2CP.cpp, SendMsg).
	NearLooksUp bool
	// Soon is the remaining lifetime at which a LeaseSet is looked up again, and Outlives how long
	// after its expiry it is kept.
	Soon, Outlives time.Duration
	// LookupTimeout is how long one floodfill may take to answer, and LookupMax the limit for the
	// whole lookup.
	LookupTimeout, LookupMax time.Duration
}

// KeptRules describe when a client that keeps its session (RemoteConfig.KeepsSession) abandons a
// lease. The rules for abandoning the session are the same for all implementations.
type KeptRules struct {
	// Silence is the time without a received message after which a random lease is chosen for each
	// message; 0 means never.
	Silence time.Duration
	// AckInterval replaces RatchetRules.AckInterval if it is not 0.
	AckInterval time.Duration
}

// StreamRules describe how the streams of a client (RemoteConfig.Streams) choose their sessions and
// leases, and when they give up.
type StreamRules struct {
	// OwnPath lets each stream keep a ratchet session until that is terminated, and a lease until
	// it has left the LeaseSet or is about to expire. Otherwise stream packets are sent like any
	// message.
	OwnPath bool
	// Reselect lists the times without an ack after which a retransmission goes to another lease.
	// ReselectSYN is the same list for a SYN.
	Reselect, ReselectSYN []time.Duration
	// Handover is how long a lease that is about to expire is still used while there are others,
	// except for one packet; 0 means not at all.
	Handover time.Duration
	// Unconfirmed is how long a bundled LeaseSet may be unacknowledged when an ack is sent; after
	// that a new path is chosen.
	Unconfirmed time.Duration
	// DuplicatesReselect chooses another lease when a packet is received twice.
	DuplicatesReselect bool
	// SharesAlways lets new streams use every lease through which an ack arrived. Otherwise they
	// use only the lease that the SYN was sent to.
	SharesAlways bool
	// NeedsLeaseSet closes a stream if the peer's LeaseSet is not found.
	NeedsLeaseSet bool
	// GiveUp is how long data may stay unacked; 0 is the default of package streaming.
	GiveUp time.Duration
}

// PingRules describe how Remotes answer pings of the streaming protocol.
type PingRules struct {
	// Everyone answers for all clients, including those that use only datagrams. Otherwise only
	// clients with RemoteConfig.Streams answer.
	Everyone bool
	// Signed answers only pings with a valid signature.
	Signed bool
	// SameKey answers only if the session of the ping has the key in the sender's LeaseSet.
	SameKey bool
	// LooksUp looks up the sender's LeaseSet if it is unknown, and then answers. Otherwise the
	// answer is dropped.
	LooksUp bool
	// KeepsPorts answers from and to the ports of the ping. Otherwise both are 0.
	KeepsPorts bool
	// MaxPayload is how many bytes of the payload are echoed; 0 means all.
	MaxPayload int
}

// minute and second keep the tables below readable.
const (
	minute = time.Minute
	second = time.Second
	milli  = time.Millisecond
)

// validFor is how far ahead a LeaseSet and its leases may expire, and how old it
// may be (LeaseSet.h, LEASESET_EXPIRATION_TIME_THRESHOLD).
const validFor = 12 * minute

// i2pdLimits is i2pd's answer, without the router's own bandwidth (I2CP.cpp,
// GetBandwidthLimitsMessageHandler).
var i2pdLimits = i2cp.BandwidthLimits{ClientIn: 2048, ClientOut: 2048}

// I2PD245 is i2pd 2.45.1, of Debian 12.
var I2PD245 = Profile{
	Name: "i2pd 2.45.1",
	I2CP: I2CPRules{
		AnswerWithin: 10 * second, // I2CP.h, I2CP_LEASESET_CREATION_TIMEOUT
		Limits:       i2pdLimits,
	},
	Publish: PublishRules{
		MinInterval:   20 * second, // Destination.h, PUBLISH_MIN_INTERVAL
		WholeInterval: true,        // Destination.cpp, Publish
		Confirm:       5 * second,  // Destination.h, PUBLISH_CONFIRMATION_TIMEOUT
		Verify:        10 * second, // Destination.h, PUBLISH_VERIFICATION_TIMEOUT
		VerifyAgain:   100 * second,
		VerifyBytes:   true, // Destination.cpp, HandlePublishVerificationTimer
	},
	Ratchet: RatchetRules{
		Inactive:    90 * second,  // ECIESX25519AEADRatchetSession.h, ECIESX25519_INACTIVITY_TIMEOUT
		Takeover:    120 * second, // same, ECIESX25519_RESTART_TIMEOUT
		Confirm:     4 * second,   // Garlic.h, LEASET_CONFIRMATION_TIMEOUT
		Idle:        600 * second, // ECIESX25519_RECEIVE_EXPIRATION_TIMEOUT
		IdleSending: 480 * second, // ECIESX25519_SEND_EXPIRATION_TIMEOUT
		Cleanup:     3 * minute,   // Destination.h, DESTINATION_CLEANUP_TIMEOUT
		Unreplied:   180 * second, // ECIESX25519_PREVIOUS_TAGSET_EXPIRATION_TIMEOUT
	},
	Leases: LeaseRules{
		Keep:          30 * second, // Garlic.h, ROUTING_PATH_EXPIRATION_TIMEOUT
		KeepMessages:  100,         // Garlic.h, ROUTING_PATH_MAX_NUM_TIMES_USED
		NearEnd:       51 * second, // LeaseSet.h, LEASE_ENDDATE_THRESHOLD
		Grace:         51 * second, // LeaseSet.h, LEASE_ENDDATE_THRESHOLD
		Soon:          5 * second,  // LeaseSet.h, ExpiresSoon
		LookupTimeout: 5 * second,  // Destination.h, LEASESET_REQUEST_TIMEOUT
		LookupMax:     40 * second, // Destination.h, MAX_LEASESET_REQUEST_TIMEOUT
	},
	Kept: KeptRules{
		Silence: 10 * second, // Datagram.h, DATAGRAM_SESSION_PATH_TIMEOUT
	},
	// Streaming.cpp, SendPackets, UpdateCurrentRemoteLease and HandleResendTimer: retransmissions
	// are one RTO, then twice that, 9, 18, 36 and 72 s apart. The second and the fourth go to
	// another lease, and the stream fails 144 s after the sixth.
	Streams: StreamRules{
		OwnPath:     true,
		Reselect:    []time.Duration{600 * milli, 28 * second},
		ReselectSYN: []time.Duration{27 * second, 54 * second},
		GiveUp:      280 * second,
	},
	// Pings with a wrong signature are logged and answered (Streaming.cpp, ProcessOptions
	// returns true), as are unsigned ones.
	Pings: PingRules{
		Everyone: true, // Destination.cpp, ClientDestination::Start; Streaming.cpp, HandleNextPacket
	},
}

// I2PD258 is i2pd 2.58.
var I2PD258 = Profile{
	Name:       "i2pd 2.58",
	APIVersion: "0.9.67", // I2CP.cpp, GetDateMessageHandler sends its own version
	I2CP: I2CPRules{
		AnswerWithin:        10 * second, // I2CP.h, I2CP_LEASESET_CREATION_TIMEOUT
		DontPublishInverted: true,        // Destination.cpp: the option is read straight into m_IsPublic
		Limits:              i2pdLimits,
	},
	Publish: PublishRules{
		MinInterval:   20 * second,  // Destination.h, PUBLISH_MIN_INTERVAL
		WholeInterval: true,         // Destination.cpp, Publish
		Confirm:       1800 * milli, // Destination.h, PUBLISH_CONFIRMATION_TIMEOUT
		RetryUnready:  true,         // Destination.cpp, Publish: tries again after Confirm
		Verify:        5 * second,   // Destination.h, PUBLISH_VERIFICATION_TIMEOUT
		VerifyJitter:  3 * second,   // Destination.h, PUBLISH_VERIFICATION_TIMEOUT_VARIANCE
		VerifyAgain:   100 * second, // Destination.h, PUBLISH_REGULAR_VERIFICATION_INTERNAL
		VerifyBytes:   true,         // Destination.cpp, HandlePublishVerificationTimer
	},
	Ratchet: RatchetRules{
		Inactive:         90 * second,   // ECIESX25519_INACTIVITY_TIMEOUT
		Takeover:         120 * second,  // ECIESX25519_RESTART_TIMEOUT
		NewInterval:      200 * milli,   // Garlic.h, INCOMING_SESSIONS_MINIMAL_INTERVAL
		SilentUntilReply: true,          // WrapSingleMessage yields nothing in state NewSessionSent
		AckInterval:      12100 * milli, // I2CP.h, I2CP_SESSION_ACK_REQUEST_INTERVAL
		AckRetry:         4 * second,    // CreatePayload: LEASESET_CONFIRMATION_TIMEOUT
		AckAttempts:      3,             // ECIESX25519_ACK_REQUEST_MAX_NUM_ATTEMPTS
		Confirm:          4 * second,    // Garlic.h, LEASESET_CONFIRMATION_TIMEOUT
		ChecksBundledKey: true,          // Destination.cpp, HandleDatabaseStoreMessage
		Idle:             600 * second,  // ECIESX25519_RECEIVE_EXPIRATION_TIMEOUT
		IdleSending:      480 * second,  // ECIESX25519_SEND_EXPIRATION_TIMEOUT
		Establish:        15 * second,   // ECIESX25519_SESSION_ESTABLISH_TIMEOUT
		Cleanup:          44 * second,   // Destination.h, DESTINATION_CLEANUP_TIMEOUT
		CleanupJitter:    30 * second,   // Destination.h, DESTINATION_CLEANUP_TIMEOUT_VARIANCE
		Unreplied:        180 * second,  // ECIESX25519_PREVIOUS_TAGSET_EXPIRATION_TIMEOUT
	},
	Leases: LeaseRules{
		Keep:          120 * second, // Garlic.h, ROUTING_PATH_EXPIRATION_TIMEOUT
		NearEnd:       51 * second,  // LeaseSet.h, LEASE_ENDDATE_THRESHOLD
		Grace:         51 * second,  // LeaseSet.h, LEASE_ENDDATE_THRESHOLD
		Soon:          5 * second,   // LeaseSet.h, ExpiresSoon
		LookupTimeout: 1600 * milli, // Destination.h, LEASESET_REQUEST_TIMEOUT
		LookupMax:     12 * second,  // Destination.h, MAX_LEASESET_REQUEST_TIMEOUT
	},
	Kept: KeptRules{
		AckInterval: 5500 * milli, // Datagram.h, DATAGRAM_SESSION_ACK_REQUEST_INTERVAL
	},
	// Streaming.cpp, SendPackets, UpdateCurrentRemoteLease and ResendPacket: after two RTOs,
	// retransmissions are 9 s apart. Every second one goes to another lease, and the stream fails
	// instead of sending the eleventh.
	Streams: StreamRules{
		OwnPath:            true,
		Reselect:           []time.Duration{400 * milli, 18 * second, 36 * second, 54 * second, 72 * second},
		ReselectSYN:        []time.Duration{18 * second, 36 * second, 54 * second, 72 * second},
		Handover:           9 * second, // SendPackets: INITIAL_RTO
		Unconfirmed:        4 * second, // HandleAckSendTimer: LEASESET_CONFIRMATION_TIMEOUT
		DuplicatesReselect: true,       // HandleNextPacket
		SharesAlways:       true,       // ProcessAck, ResetWindowSize: m_IsFirstACK
		NeedsLeaseSet:      true,       // UpdateCurrentRemoteLease
		GiveUp:             82 * second,
	},
	// Without the sender's LeaseSet there is no answer (Streaming.cpp,
	// UpdateCurrentRemoteLease), and with it the signature is not checked.
	Pings: PingRules{
		Everyone: true, // Destination.cpp, ClientDestination::Start; Streaming.cpp, HandleNextPacket
		SameKey:  true, // Streaming.cpp, ProcessOptions: static key mismatch
	},
}

// I2PD259 is i2pd 2.59. It has the same values as 2.58.
var I2PD259 = asVersion(I2PD258, "i2pd 2.59", "0.9.68", true)

// I2PD260 is i2pd 2.60, which does not invert "i2cp.dontPublishLeaseSet" any more, built with
// OpenSSL 3.5, so that it supports post-quantum encryption (ECIESX25519AEADRatchetSession.cpp).
var I2PD260 = func() Profile {
	p := asVersion(I2PD258, "i2pd 2.60", "0.9.69", false)
	p.Ratchet.Hybrid = true
	return p
}()

// asVersion returns p as another version with no other difference.
func asVersion(p Profile, name, api string, inverted bool) Profile {
	p.Name = name
	p.APIVersion = api
	p.I2CP.DontPublishInverted = inverted
	return p
}

// JavaI2P is Java I2P 2.12, modelled on the source of 2.8 and measurements with 2.3 (see
// JavaI2P23). Comments note where it is simpler than the original.
var JavaI2P = Profile{
	Name:       "Java I2P 2.12",
	APIVersion: "0.9.69", // CoreVersion, PUBLISHED_VERSION
	I2CP: I2CPRules{
		AnswerWithin:   60 * second, // client/ClientManager, REQUEST_LEASESET_TIMEOUT
		Unanswered:     5,           // client/ClientConnectionRunner, MAX_LEASE_FAILS
		InvalidEnds:    true,        // client/ClientMessageEventListener, handleCreateLeaseSet
		DateWithin:     3 * minute,  // data/i2cp/SessionConfig, OFFSET_VALIDITY
		LooksUpOptions: true,        // client/LookupDestJob, since API 0.9.67
		// kademlia/NegativeLookupCache, MAX_FAILS and CLEAN_TIME. Java I2P also counts the lookups that
		// messages cause, and those without a session.
		FailedLookups:  3,
		ForgetFailures: 2 * minute,
		// client/ClientMessageEventListener, handleGetBWLimits
		Limits: i2cp.BandwidthLimits{
			ClientIn:       200,
			ClientOut:      40,
			RouterIn:       300,
			RouterInBurst:  330,
			RouterOut:      60,
			RouterOutBurst: 66,
			BurstTime:      1,
		},
		Loopback:    true, // client/ClientManager, distributeMessage
		Offline:     true, // data/i2cp/SessionConfig, verifySignature; i2pd I2CP.cpp, CreateSessionMessageHandler: by the Destination's key only
		Disconnects: true, // client/ClientConnectionRunner, disconnectClient
	},
	Publish: PublishRules{
		First:        3 * second,  // kademlia/KademliaNetworkDatabaseFacade, PUBLISH_DELAY
		MinInterval:  60 * second, // same file, publish: REPUBLISH_LEASESET_TIMEOUT after the last store
		Confirm:      15 * second, // same file, getPeerTimeout: 6 to 15.3 s, depending on the floodfill's history
		Resends:      true,        // kademlia/StoreJob tries the next floodfill; FloodfillVerifyStoreJob, resend
		RetryUnready: true,        // kademlia/RepublishLeaseSetJob: after 20 to 40 s; here after Confirm
		Verify:       18 * second, // kademlia/FloodfillVerifyStoreJob, START_DELAY
		VerifyJitter: 9 * second,  // same, START_DELAY_RAND
	},
	Ratchet: RatchetRules{
		Inactive: 8 * minute, // ratchet/RatchetSKM, SESSION_TAG_DURATION_MS, in consumeNext
		// Same file, SESSION_REPLACE_AGE, for incoming sessions. In Java I2P the reply to an
		// outgoing session never replaces another.
		Takeover:    120 * second,
		AckInterval: 60 * second, // message/OutboundClientMessageOneShotJob, REPLY_REQUEST_INTERVAL
		// Java I2P drops the lease 55 to 60 s after one unanswered request (same file,
		// SendTimeoutJob and clearCaches); the simulation drops it when the next request fails.
		AckRetry:         60 * second,
		AckAttempts:      1,
		Confirm:          55 * second, // same, REPLY_TIMEOUT_MS_MIN
		BundlesUntilThen: true,        // same, getReplyLeaseSet
		// Same file, SESSION_LIFETIME_MAX_MS, for receiving. In Java I2P a session for sending also
		// expires when nothing was sent for 8 minutes.
		Idle:        10 * minute,
		IdleSending: 10 * minute,
		Cleanup:     60 * second, // ratchet/RatchetSKM, CleanupEvent
		Unreplied:   3 * minute,  // same, SESSION_PENDING_DURATION_MS
		// ChecksBundledKey, NewInterval and Establish are assumed to have no counterpart.
	},
	Leases: LeaseRules{
		// No Keep and no NearEnd: a lease is kept until it expires, and then one is
		// drawn from all (message/OutboundClientMessageOneShotJob, getNextLease).
		PastEnd:       15 * second,  // same: CLOCK_FUDGE_FACTOR / 4
		Grace:         60 * second,  // same: CLOCK_FUDGE_FACTOR
		Soon:          -15 * second, // same, runJob: a quarter of that after it expired
		Outlives:      60 * second,  // kademlia/KademliaNetworkDatabaseFacade, lookupLeaseSetLocally
		LookupTimeout: 3 * second,   // kademlia/IterativeSearchJob, SINGLE_SEARCH_TIME
		LookupMax:     15 * second,  // message/OutboundClientMessageOneShotJob, LS_LOOKUP_TIMEOUT
	},
	// Streams is empty, because Java I2P sends streams over I2CP like all other messages.
	Pings: PingRules{
		Signed:     true, // streaming/impl/PacketHandler, receivePing
		LooksUp:    true, // the answer is sent as any message
		KeepsPorts: true, // streaming/impl/ConnectionManager, receivePing
		MaxPayload: 32,   // same, MAX_PONG_PAYLOAD
	},
}

// JavaI2P23 is Java I2P 2.3.0, which was run beside i2pd 2.45.1.
var JavaI2P23 = func() Profile {
	p := asVersion(JavaI2P, "Java I2P 2.3.0", "0.9.59", false)
	p.I2CP.SharedStore = true
	p.I2CP.LooksUpOptions = false
	p.I2CP.LookupEnds = true
	p.I2CP.Limits = i2cp.BandwidthLimits{ClientIn: 200, ClientOut: 40}
	return p
}()
