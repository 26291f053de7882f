//! Why a node votes or does not: the code beside the `voter_reason` of its status.

macro_rules! codes {
    ($($(#[$doc:meta])* $code:ident = $name:literal,)*) => {
        /// Why a node votes or does not. Tools decide by this code, and show the words of the reason.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum VoterCode {
            $($(#[$doc])* $code,)*
        }

        impl VoterCode {
            /// Each code with its name in the status. A released name never changes its meaning.
            pub const NAMES: &[(VoterCode, &str)] = &[$((VoterCode::$code, $name)),*];
        }
    };
}

codes! {
    /// It votes, and a majority knows its data directory.
    Confirmed = "confirmed",
    /// It votes, but its data directory may be an old copy.
    Unconfirmed = "unconfirmed",
    /// It has no cluster yet.
    NoCluster = "no_cluster",
    /// It is empty, and stays away because a running member has its id.
    IdInUse = "id_in_use",
    /// Its data directory is not the one that promised and voted.
    LostState = "lost_state",
    /// It has lost its state because its log was damaged. The directory still has that log.
    LogSetAside = "log_set_aside",
    /// Another process runs under its id.
    Superseded = "superseded",
    /// It has taken a new incarnation after a loss of state, and learns from its peers.
    Recovering = "recovering",
    /// Its files are incomplete and cannot be repaired.
    Stranded = "stranded",
    /// Its data directory belongs to another cluster than those of its peers.
    OtherCluster = "other_cluster",
    /// The newest configuration does not list it.
    NotAMember = "not_a_member",
    /// It has not applied the newest configuration yet.
    CatchingUp = "catching_up",
    /// It is a non-voting member.
    Learner = "learner",
    /// Its state differs from that of a quorum.
    Diverged = "diverged",
    /// An injected fault has stopped its acceptor.
    AcceptorDown = "acceptor_down",
}
