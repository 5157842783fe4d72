//! What h2 gets of the frames of a peer.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use proptest::prelude::*;

use super::super::frames::{CONTINUATION, END_HEADERS, END_STREAM, HEADERS, Head};
use super::*;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let head = Head {
        length: payload.len(),
        kind,
        flags,
        stream,
    };
    head.write_to(&mut bytes);
    bytes.extend_from_slice(payload);
    bytes
}

fn parse(mut bytes: &[u8]) -> Vec<(Head, Vec<u8>)> {
    let mut scanner = Scanner::default();
    let mut frames: Vec<(Head, Vec<u8>)> = Vec::new();
    while let Some(piece) = scanner.next(&mut bytes) {
        match piece {
            Piece::Head(head) => frames.push((head, Vec::new())),
            Piece::Payload(bytes) => frames.last_mut().unwrap().1.extend_from_slice(bytes),
            Piece::End(_) => {}
        }
    }
    frames
}

/// Receives the bytes, pauses, and returns the lengths of the frames that h2 gets.
fn lengths(frames: &mut Frames, bytes: &[u8]) -> Vec<usize> {
    frames.receive(bytes);
    frames.small.flush();
    let passed = parse(&std::mem::take(&mut frames.small.out));
    passed.iter().map(|(head, _)| head.length).collect()
}

/// Returns what each stream carries, without the borders of its DATA frames.
fn contents(bytes: &[u8]) -> BTreeMap<u32, Vec<(u8, u8)>> {
    let mut streams = BTreeMap::<_, Vec<_>>::new();
    for (head, payload) in parse(bytes) {
        for byte in payload {
            let stream = streams.entry(head.stream).or_default();
            stream.push((head.kind, byte));
        }
    }
    streams
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn every_stream_keeps_its_bytes_and_their_order(
        sent in proptest::collection::vec((1u32..4, 0usize..400, 0u8..20), 1..80),
        chunk in 1usize..600,
    ) {
        let mut bytes = Vec::new();
        for (number, (stream, length, kind)) in (0u8..).zip(sent) {
            let payload = vec![number; length];
            if kind == 0 {
                bytes.extend(frame(HEADERS, END_STREAM, stream, &payload));
                bytes.extend(frame(CONTINUATION, END_HEADERS, stream, &payload));
            } else {
                bytes.extend(frame(DATA, 0, stream, &payload));
            }
        }

        let mut frames = Frames::new();
        frames.small.stream_window = 1_000;
        for bytes in bytes.chunks(chunk) {
            frames.receive(bytes);
            frames.small.flush();
        }
        frames.end_with(Ok(()));

        prop_assert_eq!(contents(&frames.small.out), contents(&bytes));
        for [(first, _), (second, _)] in parse(&frames.small.out).array_windows() {
            prop_assert_eq!(first.kind == HEADERS, second.kind == CONTINUATION);
        }
    }
}

#[test]
fn only_a_reader_that_is_far_behind_gets_its_messages_later() {
    let mut frames = Frames::new();
    let message = frame(DATA, 0, 1, &[7; 100]);
    assert_eq!(lengths(&mut frames, &message.repeat(3)), [300]);
    assert_eq!(lengths(&mut frames, &frame(DATA, 0, 1, b"")), [0; 0]);

    let prompt = (0..400).filter(|_| lengths(&mut frames, &message) == [100]);
    assert_eq!(prompt.count(), 325, "up to half of the window");
    assert_eq!(lengths(&mut frames, &frame(DATA, 0, 3, b"other")), [5]);

    frames.send(&frame(WINDOW_UPDATE, 0, 1, &30_000u32.to_be_bytes()));
    assert_eq!(lengths(&mut frames, b""), [7_500]);
}

#[test]
fn the_bytes_of_reset_streams_are_passed_on_in_bulk() {
    let mut frames = Frames::new();
    let mut passed = Vec::new();
    for stream in 1..=6 {
        frames.send(&frame(RST_STREAM, 0, stream, &[0; 4]));
        passed.extend(lengths(&mut frames, &frame(DATA, 0, stream, &[7; 100])));
    }
    assert_eq!(passed, [300, 300]);
}

#[test]
fn only_the_complaint_itself_counts_however_its_bytes_arrive() {
    let complaint = frame(GOAWAY, 0, 0, b"\0\0\0\x01\0\0\0\x0btoo_many_pings");
    let others = [
        frame(SETTINGS, 0, 0, b""),
        frame(DATA, 0, 1, &complaint),
        frame(GOAWAY, 0, 0, b"\0\0\0\x01\0\0\0\x0btoo_many_calls"),
    ];

    for size in 1..100 {
        let notices = Arc::new(Mutex::new(Vec::new()));
        let noted = Arc::clone(&notices);
        let mut frames = Frames::new();
        frames.notify = Some(Box::new(move |notice| noted.lock().push(notice)));

        assert!(others.concat().chunks(size).all(|it| frames.receive(it)));
        assert_eq!(*notices.lock(), []);
        assert!(complaint.chunks(size).all(|it| frames.receive(it)));
        assert_eq!(*notices.lock(), [Notice::PingComplaint]);
    }
}
