//! Measures round-trip times to other members and derives the coordinate of this node from them.
//! Pure, except for its random tokens: the time is an argument, and the gossip task sends the
//! messages.
//!
//! A response repeats the token of the request and adds the responder's coordinate. Late, repeated
//! and unrequested responses are ignored.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use callboard_proto::coordinate::Coordinate;
use serde::{Deserialize, Serialize};

use super::vivaldi::Vivaldi;

/// The first byte of every message: the format version.
const FORMAT: u8 = 1;
/// The maximum number of requests that wait for a response; no further ones are sent.
const PENDING_MAX: usize = 64;
/// How long a response may take.
const RESPONSE_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Serialize, Deserialize)]
enum Message {
    Request { token: u64 },
    Response { token: u64, coordinate: Coordinate },
}

/// The effect of a received message.
#[derive(Debug, PartialEq)]
pub(super) enum ProbeResult {
    /// The caller sends this response.
    Reply(Vec<u8>),
    /// This node has a new coordinate.
    Moved(Coordinate),
    /// No effect.
    Ignored,
}

/// The coordinate of this node and the pending requests.
pub(super) struct CoordinateProbe {
    vivaldi: Vivaldi,
    /// The member and the time of each pending request, by token.
    pending: HashMap<u64, (String, Instant)>,
    rng: fastrand::Rng,
}

impl CoordinateProbe {
    pub(super) fn new(rng: fastrand::Rng) -> CoordinateProbe {
        CoordinateProbe {
            vivaldi: Vivaldi::default(),
            pending: HashMap::new(),
            rng,
        }
    }

    /// Returns a request to a member, to be sent at once; `None` when too many are pending.
    pub(super) fn request(&mut self, member: &str, now: Instant) -> Option<Vec<u8>> {
        self.pending
            .retain(|_, (_, at)| now.duration_since(*at) < RESPONSE_MAX);
        if self.pending.len() >= PENDING_MAX {
            return None;
        }
        let token = self.rng.u64(..);
        self.pending.insert(token, (member.to_owned(), now));
        encode(&Message::Request { token })
    }

    /// Handles a message from another member.
    pub(super) fn receive(&mut self, bytes: &[u8], now: Instant) -> ProbeResult {
        let Some((&FORMAT, rest)) = bytes.split_first() else {
            return ProbeResult::Ignored;
        };
        match postcard::from_bytes(rest) {
            Ok(Message::Request { token }) => {
                let response = Message::Response {
                    token,
                    coordinate: *self.vivaldi.coordinate(),
                };
                encode(&response).map_or(ProbeResult::Ignored, ProbeResult::Reply)
            }
            Ok(Message::Response { token, coordinate }) => {
                let Some((member, at)) = self.pending.remove(&token) else {
                    return ProbeResult::Ignored;
                };
                self.vivaldi
                    .update(&member, &coordinate, now.duration_since(at), &mut self.rng);
                ProbeResult::Moved(*self.vivaldi.coordinate())
            }
            Err(_) => ProbeResult::Ignored,
        }
    }

    /// Drops the measurements of a member that is down.
    pub(super) fn remove_member(&mut self, member: &str) {
        self.vivaldi.remove_member(member);
        self.pending.retain(|_, (requested, _)| requested != member);
    }
}

fn encode(message: &Message) -> Option<Vec<u8>> {
    postcard::to_extend(message, vec![FORMAT]).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn probe(seed: u64) -> CoordinateProbe {
        CoordinateProbe::new(fastrand::Rng::with_seed(seed))
    }

    #[test]
    fn two_nodes_estimate_the_round_trip_time_between_them() {
        let mut one = probe(1);
        let mut two = probe(2);
        let mut now = Instant::now();
        let rtt = Duration::from_millis(40);
        for _ in 0..100 {
            for turn in 0..2 {
                let (from, to) = if turn == 0 {
                    (&mut one, &mut two)
                } else {
                    (&mut two, &mut one)
                };
                let request = from
                    .request("other", now)
                    .expect("fewer requests than the limit are pending");
                let ProbeResult::Reply(response) = to.receive(&request, now + rtt / 2) else {
                    panic!("no response")
                };
                now += rtt;
                assert!(matches!(
                    from.receive(&response, now),
                    ProbeResult::Moved(_)
                ));
                assert_eq!(
                    from.receive(&response, now),
                    ProbeResult::Ignored,
                    "it is a repetition"
                );
            }
        }
        let seconds = one.vivaldi.coordinate().distance(two.vivaldi.coordinate());
        assert!((seconds - 0.040).abs() < 0.004, "{seconds}");
    }

    #[test]
    fn unrequested_and_malformed_messages_are_ignored() {
        let mut one = probe(1);
        let now = Instant::now();
        let unrequested = encode(&Message::Response {
            token: 7,
            coordinate: Coordinate::default(),
        })
        .unwrap();
        assert_eq!(one.receive(&unrequested, now), ProbeResult::Ignored);
        for bytes in [&[][..], &[FORMAT], &[FORMAT, 9, 9], &[FORMAT + 1, 0, 7]] {
            assert_eq!(one.receive(bytes, now), ProbeResult::Ignored);
        }
        assert_eq!(*one.vivaldi.coordinate(), Coordinate::default());
    }

    #[test]
    fn pending_requests_are_bounded_and_expire() {
        let mut one = probe(1);
        let now = Instant::now();
        for n in 0..PENDING_MAX {
            assert!(one.request(&n.to_string(), now).is_some());
        }
        assert!(one.request("more", now).is_none());
        one.remove_member("0");
        assert!(one.request("more", now).is_some());
        assert!(one.request("later", now + RESPONSE_MAX).is_some());
        assert_eq!(one.pending.len(), 1);
    }
}
