//! Invalid DNS packets: the node responds with FORMERR, NOTIMP or REFUSED, or drops packets that it
//! must ignore, such as responses and packets without a complete id.

use std::time::Duration;

use callboard_tests::dns::{Dns, RecordType, question};

/// Number of packets: the table, and the random ones.
pub(crate) const COUNT: usize = 16 + RANDOM;

/// Number of valid queries with random changes.
const RANDOM: usize = 150;

const FORMERR: u8 = 1;
const NOTIMP: u8 = 4;
const REFUSED: u8 = 5;

/// Sends all packets and returns the errors.
pub(crate) fn check(dns: Dns) -> Vec<String> {
    let mut wrong = Vec::new();
    for (what, packet, codes) in table() {
        match (dns.udp(&packet), codes.is_empty()) {
            (Ok(answer), false) => {
                let code = answer.get(3).map(|byte| byte & 0x0f);
                if answer.get(..2) != packet.get(..2)
                    || code.is_none_or(|code| !codes.contains(&code))
                {
                    wrong.push(format!("DNS, {what}: answered {answer:?}"));
                }
            }
            (Err(error), false) => wrong.push(format!("DNS, {what}: {error}")),
            (_, true) => {}
        }
    }
    // Any response is valid here, as long as the next valid query is answered.
    let mut dice = fastrand::Rng::with_seed(7);
    for _ in 0..RANDOM {
        let mut packet = question("web.service.consul", RecordType::SRV, Some(1232));
        for _ in 0..dice.usize(1..6) {
            let at = dice.usize(2..packet.len());
            packet[at] = dice.u8(..);
        }
        packet.truncate(dice.usize(12..=packet.len()));
        let _ = dns.udp_within(&packet, Duration::from_millis(1));
    }
    if dns.services("web.service.consul") != [(80, 1)] {
        wrong.push("DNS: a valid query is no longer answered".to_owned());
    }
    wrong
}

/// Description, packet and valid response codes; no code if the packet is dropped.
fn table() -> Vec<(&'static str, Vec<u8>, Vec<u8>)> {
    let valid = question("web.service.consul", RecordType::SRV, None);
    let with = |at: usize, byte: u8| {
        let mut packet = valid.clone();
        packet[at] = byte;
        packet
    };
    let end = valid.len();
    let raw = |name: &[u8]| {
        [
            &[0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0],
            name,
            &[0, 1, 0, 1],
        ]
        .concat()
    };
    vec![
        ("opcode STATUS", with(2, 0x11), vec![NOTIMP]),
        ("opcode NOTIFY", with(2, 0x21), vec![NOTIMP]),
        ("opcode UPDATE", with(2, 0x29), vec![NOTIMP]),
        ("unassigned opcode", with(2, 0x79), vec![NOTIMP, FORMERR]),
        ("no question", with(5, 0), vec![FORMERR]),
        ("two questions announced", with(5, 2), vec![FORMERR]),
        ("answers announced", with(7, 3), vec![FORMERR]),
        ("cut in the header", valid[..14].to_vec(), vec![FORMERR]),
        ("cut in the name", valid[..18].to_vec(), vec![FORMERR]),
        (
            "cut before the class",
            valid[..end - 2].to_vec(),
            vec![FORMERR],
        ),
        ("class CHAOS", with(end - 1, 3), vec![REFUSED]),
        ("zone transfer", with(end - 3, 252), vec![NOTIMP]),
        ("a label beyond the end", raw(&[63, b'a']), vec![FORMERR]),
        ("a pointer to itself", raw(&[0xc0, 12]), vec![FORMERR]),
        ("unassigned label type", raw(&[0x80, 1, 0]), vec![FORMERR]),
        (
            "name in another domain",
            question("www.example.org", RecordType::A, None),
            vec![REFUSED],
        ),
    ]
}
