//! Properties of the decoder, for seeded input.

mod allocated;
mod draw;
#[path = "../../../../../fuzz/src/feed.rs"]
mod feed;

use std::thread;

use celeriac_protocol::{Message, Value};

use self::draw::{deliver, delivery, frame};
use self::feed::Random;
use super::{Received, fuzz_frames, receive};
use crate::io::STACK;
use crate::wire::content::read_header;
use crate::wire::frame::{HEADER, HEARTBEAT};

/// Written by py-amqp's serializer: three messages, confirms, a cancel, and the end of a channel.
const CONVERSATION: &[u8] = include_bytes!("../../../../../fuzz/seeds/amqp");
const TELLING: &[u8] = b"VtbBsUuIilLfdDTSxAF\0\x01\x02\x03\x08\xce\xff";

fn seeds(count: u64) -> impl Iterator<Item = (u64, Random)> {
    (1..=count).map(|seed| (seed, Random(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15))))
}

fn messages(mut received: Received) -> Vec<Message> {
    assert!(received.is_valid && received.answers.is_empty());
    received.messages.sort_by_key(|one| one.tag);
    received.messages.into_iter().map(|one| one.message).collect()
}

/// The header of a message without a body, whose only property is a table with these entries.
fn header_of(entries: &[u8]) -> Vec<u8> {
    [&[0, 60][..], &[0; 10], &[0x20, 0], &(entries.len() as u32).to_be_bytes(), entries].concat()
}

fn delivery_of(entries: &[u8]) -> Vec<u8> {
    [deliver(1), frame(HEADER, 1, &header_of(entries))].concat()
}

/// Entries with the name `k`, of the types that this client reads but does not write.
fn foreign_entries() -> [(&'static [u8], Value); 11] {
    [
        (b"\x01kb\xff", (-1).into()),
        (b"\x01kB\xff", 255.into()),
        (b"\x01ks\xff\xfe", (-2).into()),
        (b"\x01kU\xff\xfe", (-2).into()),
        (b"\x01ku\xff\xfe", 65_534.into()),
        (b"\x01ki\xff\xff\xff\xff", Value::Int(u32::MAX.into())),
        (b"\x01kL\x80\0\0\0\0\0\0\0", i64::MIN.into()),
        (b"\x01kf\x3f\0\0\0", 0.5.into()),
        (b"\x01kD\x02\x80\0\0\0", Value::Decimal("-21474836.48".into())),
        (b"\x01kT\xff\xff\xff\xff\xff\xff\xff\xff", u64::MAX.into()),
        (b"\x01kS\0\0\0\x01\xff", Value::Bytes(vec![255])),
    ]
}

#[test]
fn messages_arrive_unchanged_however_frames_are_mixed_and_reads_are_split() {
    for (seed, mut random) in seeds(1000) {
        let sent = [draw::message(&mut random), draw::message(&mut random)];
        let heartbeats = vec![frame(HEARTBEAT, 0, &[]); 2];
        let mut channels =
            [heartbeats, delivery(&mut random, 1, &sent[0]), delivery(&mut random, 2, &sent[1])]
                .map(Vec::into_iter);
        let mut bytes = Vec::new();
        while channels.iter().any(|frames| frames.len() > 0) {
            bytes.extend(channels[random.below(3)].next().unwrap_or_default());
        }
        assert_eq!(messages(receive(bytes.chunks(1 + random.below(100)))), sent, "seed {seed}");
    }
}

#[test]
fn a_truncated_delivery_is_neither_an_error_nor_a_message() {
    for (seed, mut random) in seeds(30) {
        let message = draw::message(&mut random);
        let bytes = delivery(&mut random, 1, &message).concat();
        for end in 0..bytes.len() {
            assert_eq!(messages(receive([&bytes[..end]])), [], "seed {seed}, {end} bytes");
        }
    }
}

#[test]
fn a_field_is_read_whole_or_left_out() {
    for (entry, value) in foreign_entries() {
        for end in 0..=entry.len() {
            let read = messages(receive([&delivery_of(&entry[..end])[..]]));
            assert_eq!(read[0].headers.get("k"), (end == entry.len()).then_some(&value));
        }
    }
}

#[test]
fn damaged_frames_do_no_harm() {
    let whole = receive([CONVERSATION]);
    assert!(whole.is_valid && whole.messages.len() == 3);
    feed::run(fuzz_frames, &[CONVERSATION], TELLING);
}

#[test]
fn a_damaged_table_keeps_its_message_and_takes_memory_in_proportion() {
    let mut tables = foreign_entries().map(|(entry, _)| entry).to_vec();
    tables.push(b"\x01aA\0\0\0\x0bVt\x01F\0\0\0\x03\x01bV\x01cx\0\0\0\x01c\x01dd\x7f\xf8\0\0\0\0\0\0");
    let check = |entries: &[u8]| {
        let header = header_of(entries);
        assert!(allocated::by(|| read_header(&header)) <= 256 * header.len(), "{}", entries.escape_ascii());
        assert!(fuzz_frames(&delivery_of(entries)), "{}", entries.escape_ascii());
        true
    };
    feed::run(check, &tables, TELLING);
}

#[test]
fn an_announced_size_reserves_little() {
    for at in 0..CONVERSATION.len() {
        for byte in [0x07, 0xff] {
            let mut damaged = CONVERSATION.to_vec();
            damaged[at] = byte;
            assert!(allocated::by(|| receive([&damaged[..]])) < 17 << 20, "{byte} at {at}");
        }
    }
}

#[test]
fn any_nesting_fits_into_a_small_part_of_the_stack() {
    let check = || {
        for depth in [499, 500, 501, 100_000] {
            // An array, or a table whose only entry has an empty name.
            for (tag, name) in [(b"A", &[][..]), (b"F", &[0])] {
                let size = |below: usize| (below * (5 + name.len()) + name.len() + 1) as u32;
                let levels =
                    (0..depth).rev().flat_map(|below| [tag, &size(below).to_be_bytes()[..], name].concat());
                let bytes = delivery_of(&Vec::from_iter([0].into_iter().chain(levels).chain(*b"V\x04nextV")));
                assert!(fuzz_frames(&bytes));
                assert!(messages(receive([&bytes[..]]))[0].headers.get("next").is_some());
            }
        }
    };
    thread::Builder::new().stack_size(STACK / 32).spawn(check).unwrap().join().unwrap();
}
