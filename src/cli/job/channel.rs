//! The messages between `synod` and the supervisor of a job, over a socket pair.
//!
//! The socket is the supervisor's standard input, so the command's standard input travels through it. So do the
//! command's words: as arguments they would let `pkill -f` hit the supervisor together with the command.

use super::{Limit, Reach};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, FdFlags, fcntl_setfd, retry_on_intr};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
    recvmsg, sendmsg,
};
use rustix::process::Pid;
use std::ffi::{OsStr, OsString};
use std::io::{self, IoSlice, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::time::Duration;

/// More than any system allows for the arguments of a process.
const WORDS_BYTES_MAX: u64 = 64 << 20;

/// Every message is a kind and two numbers.
type Frame = [u64; 3];

/// From `synod` to the supervisor. The end of the channel means: kill the job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    /// Replaces the limit.
    Limit(Limit),
    /// Forwards a signal. True: it came from a key of the terminal.
    Signal(i32, bool),
    /// As [`Order::Signal`], but to the command alone.
    SignalCommand(i32, bool),
    /// After [`Report::Ended`]: the other processes may stay.
    Leave,
    /// After [`Report::Ended`]: the other processes must end, too.
    Drain,
}

/// From the supervisor to `synod`. Each is sent once at most, so the supervisor never blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Report {
    Started(Pid),
    /// With `errno`.
    NotStarted(i32),
    /// The limit is reached.
    Overdue,
    /// The command has ended with this wait status.
    Ended(i32),
}

pub(super) trait Message: Sized {
    fn encode(self) -> Frame;
    fn decode(frame: Frame) -> Option<Self>;
}

impl Message for Order {
    fn encode(self) -> Frame {
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        match self {
            Order::Limit(limit) => [1, nanos(limit.term_at), nanos(limit.kill_at)],
            Order::Signal(signal, is_key) => [2, signal.cast_unsigned().into(), is_key.into()],
            Order::Leave => [3, 0, 0],
            Order::Drain => [4, 0, 0],
            Order::SignalCommand(signal, is_key) => [5, signal.cast_unsigned().into(), is_key.into()],
        }
    }

    fn decode([kind, first, second]: Frame) -> Option<Order> {
        match kind {
            1 => Some(Order::Limit(Limit {
                term_at: Duration::from_nanos(first),
                kill_at: Duration::from_nanos(second),
            })),
            2 => Some(Order::Signal(first.try_into().ok()?, second == 1)),
            3 => Some(Order::Leave),
            4 => Some(Order::Drain),
            5 => Some(Order::SignalCommand(first.try_into().ok()?, second == 1)),
            _ => None,
        }
    }
}

impl Message for Report {
    fn encode(self) -> Frame {
        let (kind, number) = match self {
            Report::Started(pid) => (1, pid.as_raw_nonzero().get()),
            Report::NotStarted(errno) => (2, errno),
            Report::Overdue => (3, 0),
            Report::Ended(status) => (4, status),
        };
        [kind, number.cast_unsigned().into(), 0]
    }

    fn decode([kind, number, _]: Frame) -> Option<Report> {
        let number = i32::try_from(number).ok()?;
        match kind {
            1 => Pid::from_raw(number).map(Report::Started),
            2 => Some(Report::NotStarted(number)),
            3 => Some(Report::Overdue),
            4 => Some(Report::Ended(number)),
            _ => None,
        }
    }
}

/// What the supervisor needs to start the command.
pub(super) struct Start {
    pub(super) words: Vec<OsString>,
    pub(super) stdin: OwnedFd,
    pub(super) reach: Reach,
    pub(super) limit: Limit,
}

/// One end of the socket pair.
pub(super) struct Channel(UnixStream);

impl Channel {
    /// The end of `synod`, and the supervisor's standard input.
    pub(super) fn pair() -> io::Result<(Channel, OwnedFd)> {
        let (near, far) = UnixStream::pair()?;
        Ok((Channel(near), far.into()))
    }

    /// The end of the supervisor.
    pub(super) fn of_stdin() -> io::Result<Channel> {
        Ok(Channel(io::stdin().as_fd().try_clone_to_owned()?.into()))
    }

    /// Sends the parts of a [`Start`].
    pub(super) fn send_start(
        &mut self,
        command: &Command,
        stdin: impl AsFd,
        reach: Reach,
        limit: Limit,
    ) -> io::Result<()> {
        let descriptors = [stdin.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&descriptors));
        retry_on_intr(|| sendmsg(&self.0, &[IoSlice::new(&[0])], &mut control, SendFlags::empty()))?;

        let words = [command.get_program()].into_iter().chain(command.get_args());
        let words = words.map(OsStr::as_bytes).collect::<Vec<_>>().join(&0);
        self.write([0, words.len() as u64, (reach == Reach::Command).into()])?;
        self.0.write_all(&words)?;
        self.write(Order::Limit(limit).encode())
    }

    /// Receives what [`Channel::send_start`] has sent.
    pub(super) fn receive_start(&mut self) -> io::Result<Start> {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        retry_on_intr(|| recvmsg(&self.0, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::empty()))?;
        let stdin = control.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
            _ => None,
        });
        let stdin = stdin.ok_or(io::ErrorKind::InvalidData)?;
        fcntl_setfd(&stdin, FdFlags::CLOEXEC)?;

        let [0, length @ ..=WORDS_BYTES_MAX, is_single_child @ ..=1] = self.read()? else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        let reach = Reach::of_flag(is_single_child == 1);
        let mut words = vec![0; length as usize];
        self.0.read_exact(&mut words)?;
        let words = words.split(|byte| *byte == 0).map(|word| OsStr::from_bytes(word).into());

        match Order::decode(self.read()?) {
            Some(Order::Limit(limit)) => Ok(Start { words: words.collect(), stdin, reach, limit }),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }

    /// Sends a message. If the other process has ended, [`Channel::receive`] reports that.
    pub(super) fn send(&mut self, message: impl Message) {
        let _ = self.write(message.encode());
    }

    /// Waits for a message. `None`: `timeout` has passed, or `wake` is readable.
    ///
    /// # Errors
    /// The other process has ended.
    pub(super) fn receive<M: Message>(&mut self, wake: &impl AsFd, timeout: Duration) -> io::Result<Option<M>> {
        let mut sources = [PollFd::new(&self.0, PollFlags::IN), PollFd::new(wake, PollFlags::IN)];
        match poll(&mut sources, Timespec::try_from(timeout).ok().as_ref()) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        if sources[0].revents().is_empty() {
            return Ok(None);
        }
        Ok(Some(M::decode(self.read()?).ok_or(io::ErrorKind::InvalidData)?))
    }

    fn write(&mut self, frame: Frame) -> io::Result<()> {
        self.0.write_all(frame.map(u64::to_le_bytes).as_flattened())
    }

    fn read(&mut self) -> io::Result<Frame> {
        let mut bytes = [[0; 8]; 3];
        self.0.read_exact(bytes.as_flattened_mut())?;
        Ok(bytes.map(u64::from_le_bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_arrives_with_its_words_and_its_input() {
        let (mut near, far) = Channel::pair().unwrap();
        let (stdin, mut input) = io::pipe().unwrap();
        let words = [&b"sh"[..], b"", b"a b", b"\xff\n", b""].map(OsStr::from_bytes);
        let limit = Limit { term_at: Duration::from_nanos(7), kill_at: Duration::from_secs(9) };
        near.send_start(Command::new(words[0]).args(&words[1..]), stdin, Reach::Command, limit).unwrap();
        input.write_all(b"typed").unwrap();
        drop(input);

        let start = Channel(far.into()).receive_start().unwrap();
        assert_eq!(start.words, words);
        assert_eq!((start.reach, start.limit), (Reach::Command, limit));
        assert_eq!(io::read_to_string(io::PipeReader::from(start.stdin)).unwrap(), "typed");
    }
}
