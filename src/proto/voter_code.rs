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
    /// The node votes, and a majority has confirmed its data directory.
    Confirmed = "confirmed",
    /// The node votes, but its data directory may be an old copy.
    Unconfirmed = "unconfirmed",
    /// The node belongs to no cluster yet.
    NoCluster = "no_cluster",
    /// The node is empty, and does not join because a running member has its id.
    IdInUse = "id_in_use",
    /// The node has voted before, but with another data directory.
    LostState = "lost_state",
    /// The node has lost its state because its log was damaged. The damaged log is still in the directory.
    LogSetAside = "log_set_aside",
    /// Another process runs under the node's id.
    Superseded = "superseded",
    /// The node has lost its state, and is recovering it from its peers.
    Recovering = "recovering",
    /// The node's files are incomplete and cannot be repaired.
    Stranded = "stranded",
    /// The node's data directory belongs to a different cluster than its peers do.
    OtherCluster = "other_cluster",
    /// The newest configuration does not list the node.
    NotAMember = "not_a_member",
    /// The node has not applied the newest configuration yet.
    CatchingUp = "catching_up",
    /// The node is a non-voting member.
    Learner = "learner",
    /// The node's state differs from that of a quorum.
    Diverged = "diverged",
    /// An injected fault has stopped the node's acceptor.
    AcceptorDown = "acceptor_down",
}
