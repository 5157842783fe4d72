//! The datagrams of a load probe and its reply. Both have 24 bytes, so that a reply is never larger
//! than its request.
//!
//! The format, with numbers in network byte order: `CBLD`, version (1), kind (0 request, 1 reply),
//! two zero bytes, the nonce (8), requests in flight (4), latency in microseconds (4). In a request
//! the last two are zero. A datagram that differs in length, magic, version, kind or the zero bytes
//! is ignored.

use crate::endpoint::Load;

/// The length of every datagram in bytes.
pub const PACKET_LEN: usize = 24;

const MAGIC: [u8; 4] = *b"CBLD";
const VERSION: u8 = 1;
const KIND_REQUEST: u8 = 0;
const KIND_REPLY: u8 = 1;
/// What a request has in the place of the load.
const PADDING: Load = Load {
    in_flight: 0,
    latency: 0,
};

/// A parsed datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Packet {
    /// Requests the load.
    Ask {
        /// Returned in the reply.
        nonce: u64,
    },
    /// Reports the load.
    Reply {
        /// The nonce of the request.
        nonce: u64,
        /// The load of the server.
        load: Load,
    },
}

impl Packet {
    /// Encodes the datagram.
    #[must_use]
    pub fn bytes(self) -> [u8; PACKET_LEN] {
        let (kind, nonce, load) = match self {
            Self::Ask { nonce } => (KIND_REQUEST, nonce, PADDING),
            Self::Reply { nonce, load } => (KIND_REPLY, nonce, load),
        };

        let mut bytes = [0; PACKET_LEN];
        bytes[..4].copy_from_slice(&MAGIC);
        bytes[4..6].copy_from_slice(&[VERSION, kind]);
        bytes[8..16].copy_from_slice(&nonce.to_be_bytes());
        bytes[16..20].copy_from_slice(&load.in_flight.to_be_bytes());
        bytes[20..].copy_from_slice(&load.latency.to_be_bytes());
        bytes
    }

    /// Parses a datagram; none if it is malformed.
    #[must_use]
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let bytes: &[u8; PACKET_LEN] = bytes.try_into().ok()?;
        let (head, rest) = bytes.split_first_chunk::<8>()?;
        let (nonce, rest) = rest.split_first_chunk::<8>()?;
        let (in_flight, latency) = rest.split_first_chunk::<4>()?;
        let latency: &[u8; 4] = latency.try_into().ok()?;

        let [magic @ .., version, kind, 0, 0] = *head else {
            return None;
        };
        if magic != MAGIC || version != VERSION {
            return None;
        }

        let nonce = u64::from_be_bytes(*nonce);
        let load = Load {
            in_flight: u32::from_be_bytes(*in_flight),
            latency: u32::from_be_bytes(*latency),
        };
        match kind {
            KIND_REQUEST if load == PADDING => Some(Self::Ask { nonce }),
            KIND_REPLY => Some(Self::Reply { nonce, load }),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_format_is_stable() {
        let reply = Packet::Reply {
            nonce: 0x0102_0304_0506_0708,
            load: Load {
                in_flight: 3,
                latency: 0x1_0000,
            },
        };
        let bytes = b"CBLD\x01\x01\0\0\x01\x02\x03\x04\x05\x06\x07\x08\0\0\0\x03\0\x01\0\0";
        assert_eq!((reply.bytes(), Packet::read(bytes)), (*bytes, Some(reply)));
        let ask = Packet::Ask { nonce: 9 };
        assert_eq!(Packet::read(&ask.bytes()), Some(ask));
    }

    proptest! {
        #[test]
        fn a_changed_header_byte_is_rejected(place in 0usize..8, by in 1u8..) {
            let mut bytes = Packet::Ask { nonce: 7 }.bytes();
            bytes[place] = bytes[place].wrapping_add(by);
            let reply = place == 5 && bytes[5] == 1;
            prop_assert_eq!(Packet::read(&bytes).is_some(), reply);
        }

        #[test]
        fn only_datagrams_of_the_right_length_are_parsed(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            prop_assert!(Packet::read(&bytes).is_none() || bytes.len() == PACKET_LEN);
        }
    }
}
