//! The type byte of a frame: what each type is, and who may send it.

use super::error::FrameError;
use synod_paxos::Message;

/// The type of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
#[expect(missing_docs, reason = "each is described where its content is: `Frame` and `paxos::Message`")]
pub enum FrameType {
    Hello = 0x01,
    Ping = 0x02,
    Pong = 0x03,
    Error = 0x04,
    Prepare = 0x10,
    Promise = 0x11,
    Accept = 0x12,
    Accepted = 0x13,
    Nack = 0x14,
    PreVote = 0x15,
    PreVoteAnswer = 0x16,
    Heartbeat = 0x17,
    HeartbeatAck = 0x18,
    Fetch = 0x19,
    Chosen = 0x1a,
    HandOver = 0x1b,
    Recover = 0x1c,
    RecoverAnswer = 0x1d,
    Forgotten = 0x1e,
    Release = 0x1f,
    Roster = 0x20,
    Forward = 0x21,
    ForwardReply = 0x22,
    SnapshotOffer = 0x23,
    SnapshotAsk = 0x24,
    SnapshotChunk = 0x25,
    ReadPosition = 0x26,
    ReadPositionAnswer = 0x27,
    Debug = 0x28,
    DebugReply = 0x29,
    Progress = 0x2a,
    Pause = 0x2b,
    Subscribers = 0x2d,
    FreeMemory = 0x2f,
    Request = 0x30,
    Reply = 0x31,
}

impl FrameType {
    /// Every type, ordered by byte.
    pub const ALL: [FrameType; 36] = [
        FrameType::Hello,
        FrameType::Ping,
        FrameType::Pong,
        FrameType::Error,
        FrameType::Prepare,
        FrameType::Promise,
        FrameType::Accept,
        FrameType::Accepted,
        FrameType::Nack,
        FrameType::PreVote,
        FrameType::PreVoteAnswer,
        FrameType::Heartbeat,
        FrameType::HeartbeatAck,
        FrameType::Fetch,
        FrameType::Chosen,
        FrameType::HandOver,
        FrameType::Recover,
        FrameType::RecoverAnswer,
        FrameType::Forgotten,
        FrameType::Release,
        FrameType::Roster,
        FrameType::Forward,
        FrameType::ForwardReply,
        FrameType::SnapshotOffer,
        FrameType::SnapshotAsk,
        FrameType::SnapshotChunk,
        FrameType::ReadPosition,
        FrameType::ReadPositionAnswer,
        FrameType::Debug,
        FrameType::DebugReply,
        FrameType::Progress,
        FrameType::Pause,
        FrameType::Subscribers,
        FrameType::FreeMemory,
        FrameType::Request,
        FrameType::Reply,
    ];

    /// The type of each byte.
    const OF_BYTE: [Option<FrameType>; 256] = {
        let mut types = [None; 256];
        let mut at = 0;
        while at < FrameType::ALL.len() {
            types[FrameType::ALL[at] as usize] = Some(FrameType::ALL[at]);
            at += 1;
        }
        types
    };

    /// The type's byte.
    pub fn byte(self) -> u8 {
        self as u8
    }

    /// The type with this byte.
    pub fn from_byte(byte: u8) -> Result<FrameType, FrameError> {
        FrameType::OF_BYTE[usize::from(byte)].ok_or(FrameError::UnknownType { byte })
    }

    /// The type of a message between replicas.
    pub fn of_message(message: &Message) -> FrameType {
        match message {
            Message::Prepare { .. } => FrameType::Prepare,
            Message::Promise(_) => FrameType::Promise,
            Message::Accept { .. } => FrameType::Accept,
            Message::Accepted { .. } => FrameType::Accepted,
            Message::Nack { .. } => FrameType::Nack,
            Message::PreVote { .. } => FrameType::PreVote,
            Message::PreVoteAnswer { .. } => FrameType::PreVoteAnswer,
            Message::Heartbeat(_) => FrameType::Heartbeat,
            Message::HeartbeatAck(_) => FrameType::HeartbeatAck,
            Message::Fetch { .. } => FrameType::Fetch,
            Message::Chosen { .. } => FrameType::Chosen,
            Message::HandOver { .. } => FrameType::HandOver,
            Message::Recover { .. } => FrameType::Recover,
            Message::RecoverAnswer(_) => FrameType::RecoverAnswer,
            Message::Forgotten { .. } => FrameType::Forgotten,
            Message::Release { .. } => FrameType::Release,
            Message::Pause { .. } => FrameType::Pause,
            Message::ReadPosition { .. } => FrameType::ReadPosition,
            Message::ReadPositionAnswer { .. } => FrameType::ReadPositionAnswer,
        }
    }

    /// Whether a client may send it.
    pub fn allowed_from_client(self) -> bool {
        matches!(
            self,
            FrameType::Hello
                | FrameType::Ping
                | FrameType::Pong
                | FrameType::Error
                | FrameType::Request
                | FrameType::SnapshotAsk
                | FrameType::Debug
        )
    }

    /// Whether it is a short answer to a leader or candidate. It is then sent on the connection that brought the
    /// question (`protocol-cluster.md`, *How nodes connect*). READ_POSITION_ANSWER is excluded: its watermark must not overtake
    /// the ACCEPTs of earlier slots.
    pub fn is_short_answer(self) -> bool {
        matches!(self, FrameType::Accepted | FrameType::Nack | FrameType::PreVoteAnswer | FrameType::HeartbeatAck)
    }

    /// Whether a node may send it to a node.
    pub fn allowed_from_node(self) -> bool {
        !matches!(self, FrameType::Request | FrameType::Reply)
    }
}
