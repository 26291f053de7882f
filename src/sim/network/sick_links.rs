//! Links that are sick but not cut. As with TCP, frames keep their order and none is lost: they only wait.

use super::BULK_BYTES_MIN;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_paxos::time::Time;

const PACKET_BYTES: usize = 1_400;
/// TCP's first wait before it sends a lost packet again. Each further loss doubles it.
const RETRANSMIT_AFTER: Duration = Duration::from_millis(200);

/// What is wrong with the link between a node and all its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkIllness {
    /// A full packet never arrives, and blocks its connection, as with a wrong MTU.
    LosesLargePackets,
    /// This percentage of the packets is lost.
    Lossy(u8),
    /// All connections share this many bytes a second, in each direction.
    Thin(u64),
    /// Only what the node receives is limited to this many bytes a second.
    PolicedInbound(u64),
    /// Nothing passes in the first part of each period.
    Flapping {
        /// The length of that part.
        down: Duration,
        /// The length of the period.
        period: Duration,
    },
    /// No illness: the node is at another site.
    Distant {
        /// The mean time of one direction.
        latency: Duration,
        /// The largest difference from that mean.
        jitter: Duration,
    },
    /// No illness: the link of an ordinary site.
    Ordinary(Site),
}

/// A link with a length, a bandwidth and a buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Site {
    /// The time of one direction. Between two sites, the longer one counts.
    pub(crate) latency: Duration,
    /// What all connections share, in each direction.
    pub(crate) bytes_per_second: u64,
    /// The longest time that a packet waits behind those of other connections.
    pub(crate) buffer: Duration,
    pub(crate) loss_percent: u8,
}

impl LinkIllness {
    /// One of the five illnesses, by its number. `period` is the time for which a flapping link is down.
    pub(crate) fn draw(kind: u8, period: Duration, rng: &mut Rng) -> LinkIllness {
        match kind {
            0 => LinkIllness::LosesLargePackets,
            1 => LinkIllness::Lossy(rng.u8(5..30)),
            2 => LinkIllness::Thin(rng.u64(3_000..12_000)),
            3 => LinkIllness::PolicedInbound(rng.u64(3_000..12_000)),
            _ => LinkIllness::Flapping { down: period, period: 2 * period },
        }
    }
}

/// The link of one node.
#[derive(Debug)]
pub(crate) struct SickLink {
    illness: LinkIllness,
    /// When the illness ends, and all waiting frames cross.
    until: Time,
    rng: Rng,
    /// Until when each connection uses bandwidth: outbound, inbound.
    busy_until: [BTreeMap<u64, Time>; 2],
    /// The bytes of the frames with data that were sent to the node.
    pub(crate) inbound_bytes: usize,
    /// The longest time that a frame has needed.
    pub(crate) longest_wait: Duration,
}

/// A frame that crosses the link.
#[derive(Clone, Copy)]
pub(crate) struct Crossing {
    pub(crate) connection: u64,
    pub(crate) bytes: usize,
    pub(crate) sent_at: Time,
    /// When the earlier frames of its connection have crossed, and at least `sent_at`.
    pub(crate) free_at: Time,
}

impl SickLink {
    pub(crate) fn new(illness: LinkIllness, until: Time, rng: Rng) -> SickLink {
        SickLink { illness, until, rng, busy_until: Default::default(), inbound_bytes: 0, longest_wait: Duration::ZERO }
    }

    /// When the frame has crossed the link, unless earlier ones hold it up.
    pub(crate) fn cross(&mut self, frame: Crossing, is_inbound: bool) -> Time {
        let Crossing { bytes, sent_at, .. } = frame;
        let is_bulk = bytes >= BULK_BYTES_MIN;
        if is_inbound && is_bulk {
            self.inbound_bytes += bytes;
        }

        let crossed_at = match self.illness {
            LinkIllness::LosesLargePackets if bytes > PACKET_BYTES => self.until,
            LinkIllness::Thin(rate) if is_bulk => self.transmit(frame, is_inbound, rate),
            LinkIllness::PolicedInbound(rate) if is_bulk && is_inbound => self.transmit(frame, is_inbound, rate),
            LinkIllness::LosesLargePackets | LinkIllness::Thin(_) | LinkIllness::PolicedInbound(_) => sent_at,
            LinkIllness::Lossy(percent) => sent_at + self.retransmit(bytes, percent),
            LinkIllness::Flapping { down, period } => {
                sent_at + down.saturating_sub(Duration::from_nanos(sent_at.0 % period.as_nanos() as u64))
            }
            LinkIllness::Distant { latency, jitter } => {
                sent_at + (latency - jitter) + jitter * self.rng.u32(..=2_000) / 1_000
            }
            LinkIllness::Ordinary(site) => {
                self.leave_buffer(frame, is_inbound, site) + site.latency + self.retransmit(bytes, site.loss_percent)
            }
        };

        self.longest_wait = self.longest_wait.max(crossed_at.since(sent_at));
        crossed_at.min(self.until)
    }

    /// The time that the unluckiest packet of a frame loses.
    fn retransmit(&mut self, bytes: usize, loss_percent: u8) -> Duration {
        let mut losses = || (0..5).take_while(|_| self.rng.u8(..100) < loss_percent).count();
        let worst = (0..bytes.div_ceil(PACKET_BYTES)).map(|_| losses()).max().unwrap_or(0);
        RETRANSMIT_AFTER * ((1 << worst) - 1)
    }

    /// When the last byte of a frame leaves the buffer of a site.
    fn leave_buffer(&mut self, frame: Crossing, is_inbound: bool, site: Site) -> Time {
        let busy = &self.busy_until[usize::from(is_inbound)];
        if frame.bytes < BULK_BYTES_MIN {
            return busy.values().copied().fold(frame.sent_at, Time::max).min(frame.sent_at + site.buffer);
        }
        // The frame need not wait until the earlier ones have travelled the distance.
        let free_at = busy.get(&frame.connection).map_or(frame.sent_at, |until| frame.sent_at.max(*until));
        self.transmit(Crossing { free_at, ..frame }, is_inbound, site.bytes_per_second)
    }

    /// When the receiver sees bytes of a frame that crosses between these times. Frames arrive whole here, so without
    /// these signs a node would close a slow connection as half open, which a real one does not.
    pub(crate) fn signs_of_life(&self, begun_at: Time, crossed_at: Time) -> impl Iterator<Item = Time> {
        let is_steady =
            matches!(self.illness, LinkIllness::Thin(_) | LinkIllness::PolicedInbound(_) | LinkIllness::Ordinary(_));
        let seconds = if is_steady { crossed_at.since(begun_at).as_secs() } else { 0 };
        (1..=seconds).map(move |second| begun_at + Duration::from_secs(second))
    }

    /// The connections that are busy when a frame is sent get equal shares of the bandwidth.
    fn transmit(&mut self, frame: Crossing, is_inbound: bool, bytes_per_second: u64) -> Time {
        let busy = &mut self.busy_until[usize::from(is_inbound)];
        busy.retain(|connection, until| *until > frame.sent_at && *connection != frame.connection);
        let shared_bytes = (frame.bytes * (1 + busy.len())) as u64;
        let until = frame.free_at + Duration::from_micros(shared_bytes * 1_000_000 / bytes_per_second);
        busy.insert(frame.connection, until);
        until
    }
}
